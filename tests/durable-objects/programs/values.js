// Sample values for structured clone, and a description of values that JSON can carry.

function cyclic() {
  const shared = { list: [] };
  shared.list.push(shared, new Map([[shared, new Set([shared])]]));
  return { when: new Date(1), bytes: new Uint8Array(1), first: shared, second: shared };
}

export const VALUES = {
  number: () => 1.5,
  text: () => 'é\0\n"$"😀\ud800',
  null: () => null,
  undefined: () => undefined,
  special: () => [NaN, -0, Infinity, undefined, 2n ** 70n],
  nested: () => ({ b: [1, { c: true }], a: undefined, 2: "two" }),
  reserved: () => JSON.parse('{ "$": "Date", "v": 1, "__proto__": { "x": 1 } }'),
  builtIn: () => [new Date(5), new Date(NaN), /a+/gi, Object("boxed"), new RangeError("range", { cause: 1 })],
  bytes: () => [Uint8Array.of(1, 2, 3, 4).subarray(1, 3), Float64Array.of(0.5), new ArrayBuffer(2), new DataView(new ArrayBuffer(3), 1)],
  sparse: () => Object.assign(new Array(3), { 1: "one", extra: true }),
  cyclic,
  instance: () => new (class Point { x = 1; })(),
  symbol: () => ({ value: Symbol("uncloneable") }),
};

export function describe(value, seen = []) {
  if (typeof value === "string" || value === null) return value;
  if (typeof value !== "object") return `${typeof value} ${Object.is(value, -0) ? "-0" : String(value)}`;
  if (seen.includes(value)) return `reference ${seen.indexOf(value)}`;
  seen.push(value);
  const type = value.constructor.name;
  if (value instanceof Date) return `Date ${value.getTime()}`;
  if (value instanceof Error) return `${value} ${value.cause}`;
  if (value instanceof RegExp || value instanceof String) return `${type} ${value}`;
  if (value instanceof ArrayBuffer) return `${type} ${new Uint8Array(value)}`;
  if (ArrayBuffer.isView(value)) return `${type} ${value.byteOffset} ${value.byteLength} ${new Uint8Array(value.buffer)}`;
  const entries = value instanceof Map || value instanceof Set ? [...value.entries()] : Object.entries(value);
  return [type, ...entries.map((entry) => entry.map((part) => describe(part, seen)))];
}

/** The engines word their errors for values that cannot be cloned differently, so only the name is compared. */
export const describeError = (error) => (error.name === "DataCloneError" ? error.name : `${error.name}: ${error.message}`);
