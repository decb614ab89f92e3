// `shardloom:shard/crypto` in handler tests. The test host runs the same code as a node.

import { current } from "./current.js";
import { Declined, ask, text } from "./pipe.js";

/** The functions with random results. A request that the test kit restarts must get the same results again. */
const RANDOMIZED = /-generate$|^(ecdsa|rsa)-sign$|^rsa-oaep-encrypt$/;

/**
 * Flattens an argument into the values of a request line. A variant becomes its case, followed by the fields of its payload.
 *
 * @param {unknown} value
 * @returns {unknown[]}
 */
function flatten(value) {
  if (value === undefined) return [];
  return typeof value !== "object" || value === null || value instanceof Uint8Array ? [value] : Object.values(value).flatMap(flatten);
}

/** @param {string} name The name of a function in `wit/crypto.wit`. */
const hostFunction =
  (name) =>
  (/** @type {unknown[]} */ ...parameters) => {
    try {
      const values = [name, ...parameters.flatMap(flatten)];
      const compute = () => ask("crypto", ...values)[0];
      const attempts = RANDOMIZED.test(name) ? current.world?.underWay?.attempts : undefined;
      const result = attempts?.draw(values.join(" "), compute).slice() ?? compute();
      return name.endsWith("-verify") ? text(result) === "true" : result;
    } catch (error) {
      throw error instanceof Declined ? Object.assign(error, { payload: { tag: error.tag, val: error.message } }) : error;
    }
  };

export const digest = hostFunction("digest");
export const hmac = hostFunction("hmac");
export const hkdf = hostFunction("hkdf");
export const pbkdf2 = hostFunction("pbkdf2");
export const scrypt = hostFunction("scrypt");
export const aesEncrypt = hostFunction("aes-encrypt");
export const aesDecrypt = hostFunction("aes-decrypt");
export const rsaGenerate = hostFunction("rsa-generate");
export const rsaSign = hostFunction("rsa-sign");
export const rsaVerify = hostFunction("rsa-verify");
export const rsaOaepEncrypt = hostFunction("rsa-oaep-encrypt");
export const rsaOaepDecrypt = hostFunction("rsa-oaep-decrypt");
export const ecGenerate = hostFunction("ec-generate");
export const ecPublicKey = hostFunction("ec-public-key");
export const ecNormalize = hostFunction("ec-normalize");
export const ecdsaSign = hostFunction("ecdsa-sign");
export const ecdsaVerify = hostFunction("ecdsa-verify");
export const ecdh = hostFunction("ecdh");
export const ed25519PublicKey = hostFunction("ed25519-public-key");
export const ed25519Sign = hostFunction("ed25519-sign");
export const ed25519Verify = hostFunction("ed25519-verify");
export const x25519PublicKey = hostFunction("x25519-public-key");
export const x25519 = hostFunction("x25519");
