// Generated programs for the engine's short paths. A node and Node.js run the same source, and must agree.

import { randomOf } from "../random.js";

const NUMBERS = ["0", "-0", "1", "-7", "2147483648", "0.1", "-1.5e300", "1e21", "NaN", "Infinity"];
const STRINGS = ['""', '"a"', '"length"', '"a\\"\\\\\\n\\0"', '"é\\x7f"', '"€😀"', '"\\ud800"', '("x".repeat(600) + "y".repeat(600))'];
const ODDITIES = ["undefined", "null", "true", "false", "1n", "Symbol()", "(() => 1)", "new Date(0)", "Object(1)", "new Uint8Array(2)", "shared", "cyclic"];
const KEYS = ["a", "b", "length", '"$"', '"\\n€"', "0", "7", "4000000000", "toJSON", '["__proto__"]', "[Symbol.iterator]"];
const PRELUDE = `
  const shared = { a: [1] };
  const cyclic = [];
  cyclic.push({ cyclic });
  class Box {
    #value;
    constructor(value) { this.#value = value; }
    static swap(box, value) { const old = box.#value; box.#value = value; return old; }
  }`;
const CHANGES = [
  (value) => `Object.setPrototypeOf(${value}, null)`,
  (value) => `Object.setPrototypeOf(${value}, { toJSON: () => "inherited" })`,
  (value) => `Object.assign(${value}, { length: 5 })`,
  (value) => `Object.assign(${value}, { extra: 1 })`,
  (value) => `Object.defineProperty(${value}, "hidden", { value: 1 })`,
  (value) => `Object.defineProperty(${value}, "computed", { enumerable: true, get: () => 2 })`,
  (value) => `((object) => (delete object.a, delete object[0], object))(${value})`,
  (value) => `Object.freeze(${value})`,
  (value) => `new Proxy(${value}, {})`,
  (value) => `Array.from({ length: 40 }).reduce((inner) => [inner], ${value})`,
];

/** Returns the source of a value. Most are plain, because one oddity sends the whole value down the general path. */
function valueOf(random, depth) {
  if (depth === 0 || random.chance(0.2)) return random.pick(random.chance(0.2) ? ODDITIES : random.pick([NUMBERS, STRINGS]));
  const parts = Array.from({ length: random.below(4) }, () => valueOf(random, depth - 1));
  const container = random.chance(0.5) ? `[${parts}]` : `{${parts.map((part) => `${random.pick(KEYS)}: ${part}`)}}`;
  return random.chance(0.1) ? random.pick(CHANGES)(container) : `(${container})`;
}

function expressionOf(random, depth) {
  if (depth === 0) return `(${valueOf(random, random.below(2))})`;
  const next = () => expressionOf(random, depth - 1);
  const forms = [
    () => `(${next()} ${random.pick(["===", "!==", "&&", "||", "??"])} ${next()})`,
    () => `(${next()} ${random.pick(["===", "!=="])} ${random.pick(["undefined", "null", '"a"', "1"])} ? ${next()} : ${next()})`,
    () => `(${random.below(3)} ${random.pick(["<", "<=", ">", "==", "!="])} ${random.below(3)} ? ${next()} : ${next()})`,
    () => `(${random.pick(["!", "!!", "typeof "])}${next()})`,
    () => `(${next()} instanceof ${random.pick(["Array", "Object", "Box", "Object.bind()", "{ [Symbol.hasInstance]: Boolean }"])})`,
    () => `(${next()}${random.pick(["?.length", ".length", "?.a", ".at?.(0)", ".absent()"])})`,
    () => `Box.swap(${random.chance(0.8) ? `new Box(${next()})` : next()}, ${next()})`,
    () => `((list) => { const seen = []; for (const item of list) if (seen.push(item) === 1 && list.pop) list.pop(); return seen.length; })(${next()})`,
  ];
  return random.pick(forms)();
}

function jsonNumberOf(random) {
  const digits = (count) => Array.from({ length: count }, () => random.below(10)).join("");
  const whole = random.chance(0.3) ? "0" : `${1 + random.below(9)}${digits(random.below(18))}`;
  const fraction = random.chance(0.5) ? `.${digits(1 + random.below(18))}` : "";
  const exponent = random.chance(0.2) ? `${random.pick(["e", "E-", "e+"])}${random.below(330)}` : "";
  return `${random.pick(["", "-"])}${whole}${fraction}${exponent}`;
}

function jsonTextOf(random) {
  const strings = ['""', '"a"', '"\\u00e9\\n"', '"é€"', '"\t"', '"open'];
  const item = () => (random.chance(0.8) ? jsonNumberOf(random) : random.pick(strings));
  return random.pick([item, () => `[${item()},${item()}]`, () => `{"a":${item()},"__proto__":${item()},"a":${item()}}`])();
}

/** The engine reads text in words of eight bytes, so two texts differ at any position in or after a word. */
function textOperationsOf(random) {
  const [before, after] = ["a", "b"].map((letter) => letter.repeat(random.below(20)));
  const textOf = () => JSON.stringify(before + random.pick(["", '"', "\\", "\0", "\x1f", " ", "!", "#", "[", "]", "\x7f", "\x80", "\xa2", "ÿ", "€"]) + after);
  const parse = `(text) => { try { return JSON.parse('"' + text + '"'); } catch (error) { return error.name; } }`;
  const results = "[one, parse(one), one === other, one < other, one.startsWith(other), (other + one).indexOf(one), new TextDecoder().decode(new TextEncoder().encode(one))]";
  return `((one, other, parse) => ${results})(${textOf()}, ${textOf()}, ${parse})`;
}

/** Returns the bodies of functions that return a value. */
export function programsOf(seed, count) {
  const random = randomOf(seed);
  const kinds = [() => valueOf(random, 3), () => expressionOf(random, 3), () => `JSON.parse(${JSON.stringify(jsonTextOf(random))})`, () => textOperationsOf(random)];
  return Array.from({ length: count }, (_, index) => `${PRELUDE} return ${kinds[index % kinds.length]()};`);
}

/** Describes what a program returns or throws. */
export function outcomeOf(program) {
  try {
    const value = new Function(program)();
    return `${typeof value} ${Object.is(value, -0) ? "-0" : JSON.stringify(value)}`;
  } catch (error) {
    return error.name;
  }
}
