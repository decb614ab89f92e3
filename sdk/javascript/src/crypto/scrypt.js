// scrypt, which the host computes. It replaces `@noble/hashes/scrypt.js` in a bundle, and has that module's exports.

import { callHost } from "./host.js";

/** @typedef {{ N: number, r: number, p: number, dkLen?: number, onProgress?: (progress: number) => void }} ScryptOptions */

/** @param {string | Uint8Array} input */
function toBytes(input) {
  if (typeof input === "string") return new TextEncoder().encode(input);
  if (input instanceof Uint8Array) return new Uint8Array(input);
  throw new TypeError("scrypt takes a password and a salt as strings or as Uint8Arrays");
}

/** @param {string} message */
const invalidParameters = (message) => Object.assign(new RangeError(message), { code: "ERR_CRYPTO_INVALID_SCRYPT_PARAMS" });

/**
 * The workload's `memory_bytes` limits the memory, so the option `maxmem` has no effect.
 *
 * @param {string | Uint8Array} password
 * @param {string | Uint8Array} salt
 * @param {ScryptOptions} options
 */
export function scrypt(password, salt, { N, r, p, dkLen = 32, onProgress }) {
  if (![N, r, p, dkLen].every((count) => count === count >>> 0)) {
    throw invalidParameters("scrypt's N, r, p and key length must be unsigned 32-bit integers");
  }
  const key = callHost((host) => host.scrypt(toBytes(password), toBytes(salt), N, r, p, dkLen), invalidParameters);
  onProgress?.(1);
  return key;
}

/** @type {(...args: Parameters<typeof scrypt>) => Promise<Uint8Array>} */
export const scryptAsync = async (password, salt, options) => scrypt(password, salt, options);
