// Converts a statement's parameters to the host's values.

/// <reference lib="es2024.string" />
/// <reference path="./interface.d.ts" />

/** @typedef {import("shardloom:shard/sql@0.1.0").SqlValue} HostValue */

/** @type {HostValue} */
const NULL = { tag: "null" };
/** @type {string[]} */
const NO_NAMES = [];

/** @type {Record<string, string>} */
const ADVICE = {
  Array: "pass each value as its own argument, as in exec(statement, ...values), or store the array with JSON.stringify()",
  Date: "convert it with getTime() or toISOString()",
  Object: "store it with JSON.stringify(), or make it the only argument to bind its properties by name",
  Promise: "await it",
};

/** @param {unknown} value */
const typeOf = (value) => Object.prototype.toString.call(value).slice(8, -1);

/**
 * @param {unknown} value
 * @param {number | string} label The parameter's position, counted from 1, or its name.
 * @returns {HostValue}
 */
function toHost(value, label) {
  if (typeof value === "string") return { tag: "text", val: value.toWellFormed() };
  if (typeof value === "number") {
    if (Number.isSafeInteger(value)) return { tag: "integer", val: BigInt(value) };
    if (!Number.isNaN(value)) return { tag: "real", val: value };
    throw new TypeError(`SQL parameter ${label} is NaN, which SQLite would store as NULL: pass a number or null`);
  }
  if (value === null || value === undefined) return NULL;
  if (typeof value === "boolean") return { tag: "integer", val: value ? 1n : 0n };
  if (typeof value === "bigint") {
    if (BigInt.asIntN(64, value) === value) return { tag: "integer", val: value };
    throw new RangeError(`SQL parameter ${label} is ${value}, which does not fit in a signed 64-bit integer: store it as text`);
  }
  if (ArrayBuffer.isView(value)) return { tag: "blob", val: new Uint8Array(value.buffer, value.byteOffset, value.byteLength) };
  if (value instanceof ArrayBuffer) return { tag: "blob", val: new Uint8Array(value) };
  const type = typeOf(value);
  throw new TypeError(`SQL parameter ${label} is of type ${type}: ${ADVICE[type] ?? "pass null, a number, a bigint, a boolean, a string or bytes"}`);
}

/**
 * Replaces the arguments of `exec` with the host's values, and returns their names. Positional values have none.
 *
 * @param {unknown[]} parameters
 * @returns {string[]}
 */
export function bindInPlace(parameters) {
  const first = parameters[0];
  if (typeof first === "object" && parameters.length === 1 && typeOf(first) === "Object") {
    parameters.length = 0;
    return Object.entries(/** @type {object} */ (first)).map(([name, value]) => {
      parameters.push(toHost(value, name));
      return name.toWellFormed();
    });
  }
  for (let index = 0; index < parameters.length; index++) parameters[index] = toHost(parameters[index], index + 1);
  return NO_NAMES;
}
