// The JSON encoding of arguments, results, events and state.

import { Invalid } from "../failure.js";
import { log } from "../log.js";
import { decode } from "../utf8.js";
import { findChange, isPlain } from "./plain-values.js";

/** Maximum number of different warnings per instance. */
const WARNINGS_MAX = 100;

let isStrict = false;
/** @type {Set<string>} */
const warnings = /* @__PURE__ */ new Set();

/** @param {boolean} value Whether the running class rejects every value that JSON changes. */
export const setStrict = (value) => void (isStrict = value);

/** @type {Record<string, string>} */
const ADVICE = {
  Date: "convert it with getTime() or toISOString()",
  Map: "convert it with Object.fromEntries()",
  Set: "convert it to an array",
  Promise: "await it",
  BigInt: "convert it to a number or a string",
  Uint8Array: "convert it to Base64, or store it with state.setBytes()",
};

/**
 * Throws if JSON would lose a value or change its type.
 *
 * @param {unknown} value
 * @param {string} subject
 * @param {string} path
 * @param {unknown[]} parents
 */
function expectJson(value, subject, path, parents) {
  let problem;
  if (typeof value === "number") {
    if (Number.isFinite(value)) return;
    problem = `${value}: use a finite number or null`;
  } else if (value === null || typeof value === "string" || typeof value === "boolean") {
    return;
  } else if (value === undefined) {
    if (path !== "") return;
    problem = "undefined: use null";
  } else if (parents.includes(value)) {
    problem = "a circular reference";
  } else {
    const type = Object.prototype.toString.call(value).slice(8, -1);
    if (type !== "Date" && typeof Object(value).toJSON === "function") return;
    if (type === "Object" || type === "Array") {
      parents.push(value);
      for (const [name, part] of Object.entries(value)) expectJson(part, subject, type === "Array" ? `${path}[${name}]` : `${path}.${name}`, parents);
      parents.pop();
      return;
    }
    problem = `of type ${type}: ${ADVICE[type] ?? "use plain objects, arrays, strings, numbers, booleans and null"}`;
  }
  throw new TypeError(`${subject} must be JSON, but ${path === "" ? "it" : `the value at ${path}`} is ${problem}`);
}

/**
 * Returns whether JSON text could come from a Map, a Set or a promise, from bytes, from NaN, or from a Date.
 *
 * @param {string} text
 */
const mayBeLossy = (text) => text.includes("{}") || text.includes('{"0":') || text.includes("null") || text.includes('Z"');

/**
 * Serializes a value, and rejects one that would not come back as it was.
 *
 * @param {unknown} value
 * @param {string} subject Names the value in an error.
 * @returns {string}
 */
export function stringify(value, subject) {
  let text;
  try {
    text = JSON.stringify(value);
  } catch (error) {
    expectJson(value, subject, "", []);
    throw error;
  }
  if (text !== undefined && isPlain(value)) return text;
  if (text === undefined || mayBeLossy(text)) expectJson(value, subject, "", []);
  // Release 0.1.0 accepted all other values.
  const change = findChange(value, "");
  if (change === undefined) return text;
  const message = `${subject} must be JSON, but ${change.path === "" ? "it" : `the value at ${change.path}`} is ${change.problem}`;
  if (isStrict) throw new TypeError(message);
  if (warnings.size < WARNINGS_MAX && !warnings.has(change.problem)) {
    warnings.add(change.problem);
    log.warn?.(`${message} (logged once per instance; static strict = true rejects such values)`);
  }
  return text;
}

/**
 * Rejects a signal whose value is an explicit undefined. Its encoding would omit the value, which then defaults to true.
 *
 * @param {string} method
 * @param {unknown[]} values
 */
export function checkSignal(method, values) {
  if (method !== "signal" || values.length !== 2 || values[1] !== undefined) return;
  throw new TypeError(`the value of the signal ${JSON.stringify(values[0])} is undefined: pass a value or null, or omit it to send true`);
}

/**
 * Encodes the arguments of a call. Trailing undefined arguments are omitted, so that default parameters apply.
 *
 * @param {unknown[]} values
 * @param {string} method
 */
export function encodeArguments(values, method) {
  let count = values.length;
  while (count > 0 && values[count - 1] === undefined) count--;
  return stringify(values.slice(0, count), `the arguments of ${method}`);
}

/**
 * @param {string | undefined} text Undefined if the body is not UTF-8.
 * @returns {unknown[]}
 */
export function parseArguments(text) {
  if (text === undefined) throw new Invalid("the arguments must be UTF-8");
  let value;
  try {
    value = JSON.parse(text);
  } catch (error) {
    if (text.trim() === "") return [];
    throw new Invalid(`the arguments must be a JSON array, such as ["text", 1]: ${/** @type {Error} */ (error).message}`);
  }
  return Array.isArray(value) ? value : [value];
}

/**
 * Parses a result or an attachment, which is empty for undefined.
 *
 * @param {Uint8Array} bytes
 * @returns {unknown}
 */
export function parseOptional(bytes) {
  return bytes.length === 0 ? undefined : JSON.parse(decode(bytes) ?? "");
}

/**
 * Returns the content of a WebSocket message: text and bytes as they are, and any other value as JSON text.
 *
 * @param {unknown} data
 * @returns {string | Uint8Array}
 */
export function frameContent(data) {
  if (typeof data === "string") return data;
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  return data instanceof ArrayBuffer ? new Uint8Array(data) : stringify(data, "a WebSocket message");
}
