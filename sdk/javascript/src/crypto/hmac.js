// HMAC.

/** @import { Algorithm, Hash, Key, KeyMaterial, Parameters } from "./types.js" */

import { equal, firstBits } from "./bytes.js";
import { dataError, operationError } from "./errors.js";
import { hashOf, toHash } from "./hash.js";
import { callHost, randomKey } from "./host.js";
import { optional, required, toUint32 } from "./idl.js";
import { decodeMember, encodeMember, expectAlg, expectMember } from "./jwk.js";

/** @param {Parameters} parameters */
const keyParameters = (parameters) => ({ hash: required(parameters, "hash", toHash), length: optional(parameters, "length", toUint32) });

/** @type {(bytes: Uint8Array, hash: Hash, length: number) => KeyMaterial} */
const secretKey = (bytes, hash, length) => ({ type: "secret", bytes: firstBits(bytes, length), details: { hash, length } });

/** @type {(key: Key, data: Uint8Array) => Uint8Array} */
const sign = (key, data) => callHost((host) => host.hmac(hashOf(key).id, key.bytes, data));

/** @type {Algorithm} */
export const HMAC = {
  name: "HMAC",
  usages: { secret: ["sign", "verify"] },
  formats: ["raw", "jwk"],
  sign: () => sign,
  verify: () => (key, data, signature) => equal(sign(key, data), signature),

  generateKey(parameters) {
    const { hash, length = hash.blockBits } = keyParameters(parameters);
    return () => {
      if (length === 0) throw operationError("an HMAC key cannot be empty");
      return [secretKey(randomKey(Math.ceil(length / 8)), hash, length)];
    };
  },

  importKey(parameters) {
    const { hash, length } = keyParameters(parameters);
    return (data) => {
      if (data.format === "jwk") {
        expectMember(data.jwk, "kty", "oct");
        expectAlg(data.jwk, `HS${hash.jwkSuffix}`);
      }
      const bytes = data.format === "jwk" ? decodeMember(data.jwk, "k") : data.bytes;
      if (bytes.length === 0) throw dataError("an HMAC key cannot be empty");
      if (length !== undefined && Math.ceil(length / 8) !== bytes.length) throw dataError(`the key does not have ${length} bits`);
      return secretKey(bytes, hash, length ?? bytes.length * 8);
    };
  },

  exportKey: (format, key) => (format === "raw" ? key.bytes : { kty: "oct", k: encodeMember(key.bytes), alg: `HS${hashOf(key).jwkSuffix}` }),

  getKeyLength(parameters) {
    const { hash, length = hash.blockBits } = keyParameters(parameters);
    return () => {
      if (length === 0) throw new TypeError("an HMAC key cannot be empty");
      return length;
    };
  },
};
