// Converts the arguments of `crypto.subtle` as Web IDL specifies.

/** @import { Parameters } from "./types.js" */

import { isObject, viewOf } from "../web/webidl.js";

/**
 * Returns a view of a `BufferSource`, which is empty if the buffer is detached.
 *
 * @param {unknown} value
 * @param {string} name
 */
export function toView(value, name) {
  const view = viewOf(value);
  if (view === undefined) throw new TypeError(`${name} must be an ArrayBuffer, a typed array or a DataView`);
  return view;
}

/**
 * Returns a copy of a `BufferSource`.
 *
 * @param {unknown} value
 * @param {string} name
 */
export const toBytes = (value, name) => toView(value, name).slice();

/**
 * Returns a converter to an unsigned integer with `[EnforceRange]`.
 *
 * @param {number} max
 */
const unsigned = (max) => (/** @type {unknown} */ value, /** @type {string} */ name) => {
  const number = Math.trunc(+(/** @type {number} */ (value)));
  if (!(number >= 0 && number <= max)) throw new TypeError(`${name} must be an integer from 0 to ${max}`);
  return number + 0;
};

export const toUint8 = unsigned(0xff);
export const toUint16 = unsigned(0xffff);
export const toUint32 = unsigned(0xffff_ffff);

/** @param {unknown} value */
export const toText = (value) => `${value}`;

/**
 * @param {unknown} value
 * @param {string} name
 */
export function toSequence(value, name) {
  if (!isObject(value) || !(Symbol.iterator in value)) throw new TypeError(`${name} must be an array`);
  return [.../** @type {Iterable<unknown>} */ (value)];
}

/**
 * Reads and converts an optional member of a dictionary.
 *
 * @template T
 * @param {Parameters} dictionary
 * @param {string} member
 * @param {(value: unknown, name: string) => T} convert
 */
export function optional(dictionary, member, convert) {
  const value = dictionary[member];
  return value === undefined ? undefined : convert(value, member);
}

/**
 * Reads and converts a required member of an algorithm's parameters.
 *
 * @template T
 * @param {Parameters} parameters
 * @param {string} member
 * @param {(value: unknown, name: string) => T} convert
 */
export function required(parameters, member, convert) {
  const value = optional(parameters, member, convert);
  if (value === undefined) throw new TypeError(`the algorithm's "${member}" is missing`);
  return value;
}

/**
 * Converts an `AlgorithmIdentifier`, and finds its name among `entries`, ignoring ASCII case.
 *
 * @template {{ name: string }} T
 * @param {unknown} identifier
 * @param {readonly T[]} entries
 */
export function toAlgorithm(identifier, entries) {
  const parameters = /** @type {Parameters} */ (isObject(identifier) ? identifier : { name: toText(identifier) });
  const name = required(parameters, "name", toText);
  const lowerCase = () => name.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
  const entry = entries.find((entry) => entry.name === name) ?? entries.find((entry) => entry.name.toLowerCase() === lowerCase());
  return { name, parameters, entry };
}
