// HKDF and PBKDF2.

/** @import { Algorithm, Operations } from "./types.js" */

import { operationError } from "./errors.js";
import { toHash } from "./hash.js";
import { callHost } from "./host.js";
import { required, toBytes, toUint32 } from "./idl.js";

/** @type {(name: string, deriveBits: Operations["deriveBits"]) => Algorithm} */
const derivation = (name, deriveBits) => ({
  name,
  usages: { secret: ["deriveKey", "deriveBits"] },
  formats: ["raw"],
  deriveBits,
  importKey: () => (data) => ({ type: "secret", bytes: /** @type {{ bytes: Uint8Array }} */ (data).bytes, details: {} }),
  getKeyLength: () => () => null,
});

/** @param {number | null} bits */
function toByteCount(bits) {
  if (bits === null || bits % 8 !== 0) throw operationError("the length must be a multiple of 8 bits");
  return bits / 8;
}

export const HKDF = derivation("HKDF", (parameters) => {
  const hash = required(parameters, "hash", toHash);
  const info = required(parameters, "info", toBytes);
  const salt = required(parameters, "salt", toBytes);
  return (key, bits) => callHost((host) => host.hkdf(hash.id, key.bytes, salt, info, toByteCount(bits)));
});

export const PBKDF2 = derivation("PBKDF2", (parameters) => {
  const hash = required(parameters, "hash", toHash);
  const iterations = required(parameters, "iterations", toUint32);
  const salt = required(parameters, "salt", toBytes);
  return (key, bits) => callHost((host) => host.pbkdf2(hash.id, key.bytes, salt, iterations, toByteCount(bits)));
});
