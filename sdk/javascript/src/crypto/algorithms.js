// The registry of algorithms.

/** @import { Algorithm, Operations } from "./types.js" */

import { AES_CBC, AES_CTR, AES_GCM, AES_KW } from "./aes.js";
import { ED25519, X25519 } from "./curve25519.js";
import { ECDH, ECDSA } from "./ec.js";
import { notSupported } from "./errors.js";
import { HMAC } from "./hmac.js";
import { toAlgorithm } from "./idl.js";
import { HKDF, PBKDF2 } from "./kdf.js";
import { RSA_OAEP, RSA_PKCS1, RSA_PSS } from "./rsa.js";

const ALGORITHMS = [HMAC, AES_GCM, AES_CBC, AES_CTR, AES_KW, RSA_PKCS1, RSA_PSS, RSA_OAEP, ECDSA, ECDH, ED25519, X25519, HKDF, PBKDF2];

/**
 * @template {keyof Operations} T
 * @typedef {{ algorithm: Algorithm, run: ReturnType<Operations[T]> }} Operation
 */

/**
 * Implements "normalize an algorithm". Returns the first of the named operations that the algorithm has, bound to the caller's parameters.
 *
 * @template {keyof Operations} T
 * @param {unknown} identifier
 * @param {T[]} names
 * @returns {Operation<T>}
 */
export function normalize(identifier, ...names) {
  const { name, parameters, entry: algorithm } = toAlgorithm(identifier, ALGORITHMS);
  if (algorithm === undefined) throw notSupported(`unsupported algorithm "${name}"`);
  const prepare = names.map((operation) => algorithm[operation]).find((operation) => operation !== undefined);
  if (prepare === undefined) throw notSupported(`${algorithm.name} does not support ${names[0]}`);
  return { algorithm, run: /** @type {ReturnType<Operations[T]>} */ (prepare(parameters)) };
}
