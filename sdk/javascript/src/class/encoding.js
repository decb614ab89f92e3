// The JSON encoding of arguments, results, events and state.

import { decode, exactJson } from "#engine";

import { Invalid } from "../failure.js";
import { NESTING_MAX, tooDeep } from "../nesting.js";
import { TOO_DEEP, findChange, isPlain } from "./plain-values.js";

/** Every integer of up to 15 digits survives parsing. */
const LONG_DIGITS = /\d{16}/;
/** A string or a number in JSON text. */
const LITERAL = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Throws if JSON would lose or change a value.
 *
 * @param {unknown} value
 * @param {string} subject
 */
function expectJson(value, subject) {
  const change = findChange(value);
  if (change === undefined) return;
  if (change.problem === TOO_DEEP) throw tooDeep(subject);
  throw new TypeError(`${subject} must be JSON, but ${change.path === "" ? "it" : `the value at ${change.path}`} is ${change.problem}`);
}

/**
 * Serializes a value, and rejects one that would not come back as it was.
 *
 * @param {unknown} value
 * @param {string} subject Names the value in an error.
 * @returns {string}
 */
export function stringify(value, subject) {
  const text = exactJson(value);
  if (text !== undefined) return text;
  if (value === undefined || !isPlain(value, NESTING_MAX)) expectJson(value, subject);
  return JSON.stringify(value);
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
  expectExactIntegers(text);
  return Array.isArray(value) ? value : [value];
}

/**
 * Rejects an integer that would be rounded, because two different IDs could then become equal.
 *
 * @param {string} text Valid JSON.
 */
function expectExactIntegers(text) {
  if (text.length < 16 || !LONG_DIGITS.test(text)) return;
  for (const [literal] of text.matchAll(LITERAL)) {
    if (literal.length < 16 || !/^-?\d+$/.test(literal) || String(Number(literal)) === literal) continue;
    throw new Invalid(`the integer ${literal.slice(0, 40)} would become ${Number(literal)} in JavaScript: send it as a string`);
  }
}

/**
 * Parses a result or an attachment, which is empty for undefined.
 *
 * @param {Uint8Array} bytes
 * @returns {unknown}
 */
export function parseOptional(bytes) {
  if (bytes.length === 0) return undefined;
  const text = decode(bytes) ?? "";
  const value = JSON.parse(text);
  expectExactIntegers(text);
  return value;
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
