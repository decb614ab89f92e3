// AES-GCM, AES-CBC, AES-CTR and AES-KW.

/** @import { AesMode } from "shardloom:shard/crypto@0.1.0" */
/** @import { Algorithm, KeyMaterial, KeyUsage, Operations, Parameters } from "./types.js" */

import { dataError, operationError } from "./errors.js";
import { callHost, randomKey } from "./host.js";
import { optional, required, toBytes, toUint16, toUint8 } from "./idl.js";
import { decodeMember, encodeMember, expectAlg, expectMember } from "./jwk.js";

const KEY_BITS = [128, 192, 256];
const WRONG_LENGTH = "an AES key must have 128, 192 or 256 bits";

/** @type {(bytes: Uint8Array) => KeyMaterial} */
const secretKey = (bytes) => ({ type: "secret", bytes, details: { length: bytes.length * 8 } });

/** @param {Parameters} parameters */
function getKeyLength(parameters) {
  const length = required(parameters, "length", toUint16);
  return () => {
    if (!KEY_BITS.includes(length)) throw operationError(WRONG_LENGTH);
    return length;
  };
}

/**
 * Returns the parts of an algorithm that concern keys.
 *
 * @param {string} mode
 * @param {KeyUsage[]} usages
 * @returns {Algorithm}
 */
function keyOperations(mode, usages) {
  const alg = (/** @type {Uint8Array} */ bytes) => `A${bytes.length * 8}${mode}`;
  return {
    name: `AES-${mode}`,
    usages: { secret: usages },
    formats: ["raw", "jwk"],
    getKeyLength,
    generateKey(parameters) {
      const length = getKeyLength(parameters);
      return () => [secretKey(randomKey(length() / 8))];
    },
    importKey: () => (data) => {
      if (data.format === "jwk") expectMember(data.jwk, "kty", "oct");
      const bytes = data.format === "jwk" ? decodeMember(data.jwk, "k") : data.bytes;
      if (!KEY_BITS.includes(bytes.length * 8)) throw dataError(WRONG_LENGTH);
      if (data.format === "jwk") expectAlg(data.jwk, alg(bytes));
      return secretKey(bytes);
    },
    exportKey: (format, { bytes }) => (format === "raw" ? bytes : { kty: "oct", k: encodeMember(bytes), alg: alg(bytes) }),
  };
}

/**
 * @param {"aesEncrypt" | "aesDecrypt"} direction
 * @param {(parameters: Parameters) => AesMode} toMode
 * @returns {Operations["encrypt"]}
 */
const cipherOperation = (direction, toMode) => (parameters) => {
  const mode = toMode(parameters);
  return (key, data) => callHost((host) => host[direction](mode, key.bytes, data));
};

/** @type {(mode: string, toMode: (parameters: Parameters) => AesMode) => Algorithm} */
const cipher = (mode, toMode) => ({
  ...keyOperations(mode, ["encrypt", "decrypt", "wrapKey", "unwrapKey"]),
  encrypt: cipherOperation("aesEncrypt", toMode),
  decrypt: cipherOperation("aesDecrypt", toMode),
});

export const AES_GCM = cipher("GCM", (parameters) => {
  const additionalData = optional(parameters, "additionalData", toBytes) ?? new Uint8Array(0);
  const iv = required(parameters, "iv", toBytes);
  const tagBits = optional(parameters, "tagLength", toUint8) ?? 128;
  // The host rejects a length of zero, like any other that is not allowed.
  return { tag: "gcm", val: { iv, additionalData, tagBytes: tagBits % 8 === 0 ? tagBits / 8 : 0 } };
});

export const AES_CBC = cipher("CBC", (parameters) => ({ tag: "cbc", val: required(parameters, "iv", toBytes) }));

export const AES_CTR = cipher("CTR", (parameters) => ({
  tag: "ctr",
  val: { counter: required(parameters, "counter", toBytes), counterBits: required(parameters, "length", toUint8) },
}));

/** @type {Algorithm} */
export const AES_KW = {
  ...keyOperations("KW", ["wrapKey", "unwrapKey"]),
  wrapKey: cipherOperation("aesEncrypt", () => ({ tag: "key-wrap" })),
  unwrapKey: cipherOperation("aesDecrypt", () => ({ tag: "key-wrap" })),
};
