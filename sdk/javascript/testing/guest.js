// While a handler under test runs, this process has no more than a guest has.

import { clearTimeout, setTimeout } from "node:timers";
import { pathToFileURL } from "node:url";
import { promiseHooks } from "node:v8";

import * as globals from "shardloom-test:globals";

import { context } from "../src/context.js";
import * as intl from "../src/intl/index.js";
import { install } from "../src/intl/install.js";

const machineNow = Date.now;
const machinePerformance = performance;

/** The SDK's globals. The console stays that of Node.js, so that its output appears in the test's. */
const GUEST = Object.fromEntries(Object.entries(globals).filter(([name]) => name !== "console"));

/** Functions that need a call. Outside of one, as in a unit test of a helper, they are those of Node.js. */
const PER_CALL = ["clearInterval", "clearTimeout", "fetch", "setInterval", "setTimeout"];

/** The number of calls that are running. A query runs within another call. */
let running = 0;

/** Milliseconds that `world.advance` and timeouts have skipped. The monotonic clock includes them. */
let skipped = 0;
let lastStart = Infinity;

const perCall = (name) => (...values) => (running > 0 ? GUEST : globalThis)[name](...values);

/** The globals that `as-built.js` binds the handler's modules to. Their top-level code runs outside of any call. */
export const web = { ...GUEST, ...Object.fromEntries(PER_CALL.map((name) => [name, perCall(name)])) };

/** Unlike that of Node.js, it passes on the context. */
const queueMicrotask = (callback) => void Promise.resolve().then(() => callback()).catch(GUEST.reportError);

/** A global that has the guest's value only for code of a call. Node.js's own code runs while a call awaits, and needs the original. */
function whileInCall(name, value) {
  const { get, value: original } = Object.getOwnPropertyDescriptor(globalThis, name) ?? {};
  return { get: () => (context.current.call ? value : (get?.call(globalThis) ?? original)), set: (other) => void (value = other) };
}

// Node.js defines some globals when they are first read, which must not happen during a call.
for (const name of Object.keys(GUEST)) void globalThis[name];

// In a component, the engine's job loop does this.
const [frames, suspended] = [new WeakMap(), []];
const outside = context.current;
promiseHooks.createHook({
  init: (promise) => void frames.set(promise, context.current),
  before(promise) {
    suspended.push(context.current);
    context.current = frames.get(promise) ?? outside;
  },
  after: () => void (context.current = suspended.pop() ?? outside),
});

/** Real milliseconds before an idle call counts as stalled. Unlike on a node, `import()` takes real time here. */
const STALL_MS = 2000;
context.confirmStall = (fail) => {
  const timer = setTimeout(fail, STALL_MS);
  return () => clearTimeout(timer);
};

/** The prefixes of the stack frames that a component hides. */
const HIDDEN_FRAMES = ["node:", new URL("../src/", import.meta.url).href, new URL("./", import.meta.url).href];
context.callerPlace = () => {
  const places = Array.from(new Error().stack.matchAll(/^ +at (?:.* \()?(\S+:\d+):\d+\)?$/gm), ([, place]) => (place.startsWith("/") ? pathToFileURL(place).href : place));
  return places.find((place) => !HIDDEN_FRAMES.some((prefix) => place.startsWith(prefix)));
};

// As in `src/entry/hooks.js`. It is not undone after a call, because workflows wrap this function in turn.
const { race } = Promise;
Promise.race = function (values) {
  context.current.call?.noteWait();
  return race.call(this, values);
};

/** A method of dates without the name of the zone behind its text, which QuickJS leaves out. */
function withoutZone(name) {
  const own = Date.prototype[name];
  return [Date.prototype, name, { value() { return own.call(this).replace(/ \(.*\)$/, ""); }, writable: true }];
}

/** `Date` with a clock that shows `now()`, unless the test has put one of its own in place. */
function dateAt(now) {
  if (Date.now !== machineNow) return Date;
  return new Proxy(Date, {
    apply: (real) => String(new real(now())),
    construct: (real, given, as) => Reflect.construct(real, given.length > 0 ? given : [now()], as),
    get: (real, name) => (name === "now" ? now : real[name]),
  });
}

/** Installs the guest's globals, with clocks that start at `start` and follow `clock`. Returns a function that undoes it. */
export function asGuest(start, clock) {
  const isOutermost = running === 0;
  if (isOutermost) [skipped, lastStart] = [skipped + Math.max(start - lastStart, 0), start];
  const monotonicStart = machinePerformance.now() + (isOutermost ? skipped : 0);
  const shown = [
    ...Object.entries({ ...GUEST, queueMicrotask }).map(([name, value]) => [globalThis, name, whileInCall(name, value)]),
    [globalThis, "Date", { value: dateAt(() => start + Math.floor(clock.elapsed)), writable: true }],
    [machinePerformance, "now", { value: () => monotonicStart + clock.elapsed, writable: true }],
    withoutZone("toString"),
    withoutZone("toTimeString"),
  ];
  const before = shown.map(([object, name]) => [object, name, Object.getOwnPropertyDescriptor(object, name)]);
  const uninstall = install(intl);
  for (const [object, name, descriptor] of shown) Object.defineProperty(object, name, { ...descriptor, configurable: true });
  running++;
  return () => {
    running--;
    if (isOutermost) skipped += clock.elapsed;
    uninstall();
    for (const [object, name, descriptor] of before) {
      if (descriptor) Object.defineProperty(object, name, descriptor);
      else delete object[name];
    }
  };
}
