// The hash algorithms.

/** @import { Hash, Key } from "./types.js" */

import { notSupported } from "./errors.js";
import { toAlgorithm } from "./idl.js";

/** @type {Hash[]} */
const HASHES = [
  { name: "SHA-1", id: "sha1", blockBits: 512, jwkSuffix: "1" },
  { name: "SHA-256", id: "sha256", blockBits: 512, jwkSuffix: "256" },
  { name: "SHA-384", id: "sha384", blockBits: 1024, jwkSuffix: "384" },
  { name: "SHA-512", id: "sha512", blockBits: 1024, jwkSuffix: "512" },
];

/** @param {unknown} identifier */
export function toHash(identifier) {
  const { name, entry } = toAlgorithm(identifier, HASHES);
  if (entry === undefined) throw notSupported(`unsupported hash "${name}": use SHA-1, SHA-256, SHA-384 or SHA-512`);
  return entry;
}

/**
 * Returns the hash of an HMAC or RSA key.
 *
 * @param {Key} key
 */
export const hashOf = (key) => /** @type {Hash} */ (key.details.hash);
