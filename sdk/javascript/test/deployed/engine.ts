// The engine's patches, as a handler sees them.

import { json, methods } from "@shardloom/guest";
// In a file outside `src/`, the name `#engine` resolves to the stand-in for Node.js.
import { exactJson } from "data:text/javascript,export { exactJson } from '%23engine'";

import { outcomeOf } from "./programs.js";

const DEPTH = 100_000;

// The bundler does not see the globals that generated programs use.
Object.assign(globalThis, { TextDecoder, TextEncoder });

function nested<T>(inner: T, wrap: (inner: T) => T) {
  for (let level = 0; level < DEPTH; level++) inner = wrap(inner);
  return inner;
}

const deepArray = () => nested<unknown[]>([], (inner) => [inner]);
const deepObject = () => nested<object>({}, (inner) => ({ inner }));
const deepProxy = <T extends object>(target: T) => nested(target, (inner) => new Proxy(inner, {}));

/** Each calls the given function again, through another part of the engine. */
const REENTRIES: Record<string, (again: () => unknown) => unknown> = {
  call: (again) => again(),
  apply: (again) => Reflect.apply(again, null, []),
  bound: (again) => again.bind(null)(),
  construct: (again) => new (class { value = again(); })(),
  map: (again) => [0].map(again),
  sort: (again) => [0, 1].sort(() => Number(again())),
  typedSort: (again) => new Uint8Array(2).sort(() => Number(again())),
  replace: (again) => "a".replace(/a/, () => String(again())),
  getter: (again) => ({ get value() { return again(); } }).value,
  trap: (again) => Reflect.get(new Proxy({}, { get: again }), "value"),
  toString: (again) => `${{ toString: again }}`,
  toJSON: (again) => JSON.stringify({ toJSON: again }),
  reviver: (again) => JSON.parse("0", again),
  generator: (again) => [...(function* () { yield again(); })()],
  iterator: (again) => Array.from([0], again),
};

const OVERFLOWS: Record<string, () => unknown> = {
  parseArrays: () => JSON.parse("[".repeat(DEPTH)),
  parseObjects: () => JSON.parse('{"a":'.repeat(DEPTH)),
  stringifyArrays: () => JSON.stringify(deepArray()),
  stringifyObjects: () => JSON.stringify(deepObject()),
  join: () => String(deepArray()),
  flat: () => deepArray().flat(Infinity),
  proxyGet: () => Reflect.get(deepProxy({}), "value"),
  proxyKeys: () => Object.keys(deepProxy({})),
  proxyIsArray: () => Array.isArray(deepProxy([])),
  proxyPrototype: () => Object.getPrototypeOf(deepProxy({})),
  proxyCall: () => deepProxy(() => {})(),
  boundCall: () => nested(() => {}, (inner) => Object.defineProperty(inner.bind(null), "name", { value: "" }))(),
  groups: () => new RegExp("(?:".repeat(DEPTH)),
  lookaheads: () => new RegExp("(?=".repeat(DEPTH)),
  classes: () => new RegExp("[".repeat(DEPTH), "v"),
  parentheses: () => new Function("(".repeat(DEPTH)),
  blocks: () => new Function("{".repeat(DEPTH)),
  functions: () => new Function("()=>".repeat(DEPTH)),
};

function nameOfError(run: () => unknown) {
  try {
    run();
    return "none";
  } catch (error) {
    return (error as Error).name;
  }
}

/** Recurses through the given ways in turn, until the stack is full. */
function recurse(ways: string[]) {
  let depth = 0;
  const again = (): unknown => REENTRIES[ways[depth++ % ways.length]!]!(again);
  return { error: nameOfError(again), depth };
}

function exactJsonOf(program: string) {
  try {
    return exactJson(new Function(program)()) ?? null;
  } catch {
    return null;
  }
}

class Refusal extends Error {}

export const handler = methods({
  names: () => json({ ways: Object.keys(REENTRIES), overflows: Object.keys(OVERFLOWS) }),
  recurse: (request) => json(recurse(request.json() as string[])),
  overflow: (request) => json(nameOfError(OVERFLOWS[request.json() as string]!)),
  spread: () => json([Math.max(...Array.from({ length: 120_000 }, (_, index) => index)), ((...rest: unknown[]) => rest.length)(...Array(120_000))]),
  stack: () => json([new TypeError("bad input").stack, new Refusal("no").stack]),
  tooLong: () => json(nameOfError(() => "a".repeat(2 ** 20).padEnd(2 ** 29))),
  match: (request) => json((request.json() as string[][]).map(([source, flags, text]) => text!.replace(new RegExp(source!, flags), "<$&>"))),
  run: (request) => json((request.json() as string[]).map((program) => [outcomeOf(program), exactJsonOf(program)])),
  tokenize() {
    // Trying each position would take 5,000,000,000 steps, which exceeds the CPU time limit.
    const text = "a".repeat(100_000);
    let count = 0;
    for (let at = 0; at < text.length; at++) if (!/^b|^c/.test(text)) count++;
    return json(count);
  },
});
