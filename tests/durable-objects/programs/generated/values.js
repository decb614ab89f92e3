// Builds values from the recipes of `generators/values.js`, and describes values as JSON.

export const LEAVES = {
  undefined: () => undefined,
  nan: () => NaN,
  negativeZero: () => -0,
  infinity: () => -Infinity,
  bigint: () => -(2n ** 70n),
  date: () => new Date(86_400_000),
  invalidDate: () => new Date(NaN),
  pattern: () => Object.assign(/a\/(?<b>.)+/giu, { lastIndex: 2 }),
  boxedText: () => Object("boxed"),
  boxedNumber: () => Object(-0),
  boxedBoolean: () => Object(false),
  boxedBigint: () => Object(1n),
  buffer: () => Uint8Array.of(0, 10, 255).buffer,
  emptyBuffer: () => new ArrayBuffer(0),
  symbolKey: () => ({ [Symbol("key")]: 1, kept: 2 }),
  frozen: () => Object.freeze({ a: Object.freeze([1]) }),
  domException: () => new DOMException("stopped", "AbortError"),
  mapSubclass: () => Object.assign(new (class Registry extends Map {})([[1, 2]]), { extra: 1 }),
  arraySubclass: () => class List extends Array {}.of(1, 2),
};

/** RPC rejects all of these. Storage and attachments keep the fields of the last two. */
export const UNCLONEABLE = {
  symbol: () => Symbol("value"),
  weakMap: () => new WeakMap(),
  url: () => new URL("https://example.com/"),
  instance: () => new (class Point { x = 1; })(),
  withoutPrototype: () => Object.assign(Object.create(null), { a: 1 }),
};

export const VIEWS = ["Uint8Array", "Uint8ClampedArray", "Int16Array", "Uint32Array", "Float64Array", "BigInt64Array", "DataView"];

class StockError extends Error {
  name = "StockError";
}

export const ERROR_CLASSES = {
  Error: (...args) => new Error(...args),
  TypeError: (...args) => new TypeError(...args),
  RangeError: (...args) => new RangeError(...args),
  SyntaxError: (...args) => new SyntaxError(...args),
  URIError: (...args) => new URIError(...args),
  AggregateError: (...args) => new AggregateError([new Error("first"), 2], ...args),
  subclass: (...args) => new StockError(...args),
  unnamedSubclass: (...args) => new (class extends RangeError {})(...args),
};

const define = (object, key, value, enumerable = true) => Object.defineProperty(object, key, { value, enumerable, writable: true, configurable: true });

/** @param {object[]} containers Those built so far, which a reference can repeat. */
export function build([kind, ...args], containers = []) {
  const [first] = args;
  const inner = (recipe) => build(recipe, containers);
  function fill(container, items, add) {
    containers.push(container);
    for (const item of items) add(container, item);
    return container;
  }
  const addField = (object, [key, recipe]) => define(object, key, inner(recipe));
  switch (kind) {
    case "json":
      return first;
    case "leaf":
      return LEAVES[first]();
    case "uncloneable":
      return UNCLONEABLE[first]();
    case "reference":
      return containers[first];
    case "array":
      return fill([], first, (array, recipe) => array.push(inner(recipe)));
    case "object":
      return fill({}, first, addField);
    case "sparse":
      return fill(new Array(4), first, addField);
    case "accessors":
      return fill({}, first, (object, [key, recipe]) => {
        const value = inner(recipe);
        Object.defineProperty(object, key, { get: () => value, enumerable: true, configurable: true });
      });
    case "map":
      return fill(new Map(), first, (map, [key, value]) => map.set(inner(key), inner(value)));
    case "set":
      return fill(new Set(), first, (set, recipe) => set.add(inner(recipe)));
    case "view":
      return new globalThis[first](Uint8Array.from({ length: 32 }, (_, index) => index).buffer, args[1] * 8, args[2]);
    case "error": {
      const [className, message, fields, { name, cause, hidden }] = args;
      const error = ERROR_CLASSES[className](message, cause && { cause: inner(cause) });
      if (name !== undefined) error.name = name;
      if (hidden) define(error, "hidden", inner(hidden), false);
      // An error is not among the containers, because workerd cannot read one that contains itself.
      return fields.reduce(addField, error);
    }
    case "headers":
      return new Headers(first);
    case "request":
      return new Request(...args);
    case "response":
      return new Response(...args);
  }
}

const CLASSES = [Array, Map, Set, Date, RegExp, String, Number, Boolean, BigInt, ArrayBuffer, DOMException, AggregateError, TypeError, RangeError, SyntaxError, URIError, Error];

/** The engines differ in the order of an error's properties, and in its stack. */
function describeError(error, inner) {
  const keys = Object.getOwnPropertyNames(error).filter((key) => !["stack", "message"].includes(key)).sort();
  const isEnumerable = (key) => Object.prototype.propertyIsEnumerable.call(error, key);
  return [error.name, error.message, ...keys.map((key) => [isEnumerable(key) ? key : `hidden ${key}`, inner(error[key])])];
}

export function describe(value, seen = []) {
  if (typeof value === "string" || value === null) return value;
  if (typeof value === "function") return "function";
  if (typeof value !== "object") return `${typeof value} ${Object.is(value, -0) ? "-0" : String(value)}`;
  if (seen.includes(value)) return `reference ${seen.indexOf(value)}`;
  seen.push(value);
  const inner = (part) => describe(part, seen);
  if (ArrayBuffer.isView(value)) return [value[Symbol.toStringTag], value.byteOffset, value.byteLength, inner(value.buffer)];
  const type = CLASSES.find((Class) => value instanceof Class)?.name ?? (value instanceof Object ? "Object" : "no prototype");
  if (value instanceof Error) return [type, ...describeError(value, inner)];
  if (value instanceof ArrayBuffer) return [type, `${new Uint8Array(value)}`];
  if (value instanceof RegExp) return [type, `${value}`, value.lastIndex];
  if (["Date", "String", "Number", "Boolean", "BigInt"].includes(type)) return [type, inner(value.valueOf())];
  const items = value instanceof Map || value instanceof Set ? [...value].map(inner) : [];
  return [Array.isArray(value) ? `Array ${value.length}` : type, ...items, ...Object.entries(value).map(([key, field]) => [key, inner(field)])];
}

/** Describes a value that may be a `Headers`, `Request` or `Response`. */
export async function describeFully(value) {
  if (value instanceof Headers) return ["Headers", ...value];
  if (value instanceof Request) return ["Request", value.method, value.url, value.redirect, [...value.headers], value.body && (await value.text())];
  if (value instanceof Response) return ["Response", value.status, value.statusText, [...value.headers], value.body && (await value.text())];
  return describe(value);
}

/** The runtimes word their own errors differently, so only the name is compared. */
export async function outcomeOf(run) {
  try {
    return (await run()) ?? null;
  } catch (error) {
    return `threw ${error.name}`;
  }
}
