// Operations on byte strings.

import { operationError } from "./errors.js";

/** @param {ArrayLike<number>[]} parts */
export function concat(...parts) {
  const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    bytes.set(part, offset);
    offset += part.length;
  }
  return bytes;
}

/**
 * Compares two byte strings without revealing the position of a difference through its running time.
 *
 * @param {Uint8Array} left
 * @param {Uint8Array} right
 */
export function equal(left, right) {
  if (left.length !== right.length) return false;
  let difference = 0;
  for (let index = 0; index < left.length; index++) difference |= /** @type {number} */ (left[index]) ^ /** @type {number} */ (right[index]);
  return difference === 0;
}

/**
 * Returns the first `bits` bits, padded with zeros to whole bytes, or all of them if `bits` is null.
 *
 * @param {Uint8Array} bytes
 * @param {number | null} bits
 */
export function firstBits(bytes, bits) {
  if (bits === null) return bytes;
  if (bits > bytes.length * 8) throw operationError(`cannot derive more than ${bytes.length * 8} bits`);
  const result = bytes.slice(0, Math.ceil(bits / 8));
  if (bits % 8 !== 0) result[result.length - 1] = (result.at(-1) ?? 0) & (0xff00 >> bits % 8);
  return result;
}

/**
 * Removes the leading zeros of a big-endian integer. Zero keeps one byte.
 *
 * @param {Uint8Array} bytes
 */
export function trimInteger(bytes) {
  const start = bytes.findIndex((byte) => byte !== 0);
  return start === -1 ? new Uint8Array(1) : bytes.subarray(start);
}

/**
 * Returns an `ArrayBuffer` with these bytes. It may be their own buffer.
 *
 * @param {Uint8Array} bytes
 */
export const toBuffer = (bytes) => /** @type {ArrayBuffer} */ ((bytes.length === bytes.buffer.byteLength ? bytes : bytes.slice()).buffer);
