// RSASSA-PKCS1-v1_5, RSA-PSS and RSA-OAEP. A key's bytes are its PKCS #1 encoding.

/** @import { RsaPadding } from "shardloom:shard/crypto@0.1.0" */
/** @import { Algorithm, Hash, Jwk, JwkText, KeyMaterial, KeyType, Operations, Parameters } from "./types.js" */

import { concat, trimInteger } from "./bytes.js";
import { DerReader, Tag, encode, encodeContainer, encodeInteger, openContainer } from "./der.js";
import { dataError } from "./errors.js";
import { hashOf, toHash } from "./hash.js";
import { callHost } from "./host.js";
import { optional, required, toBytes, toUint32 } from "./idl.js";
import { decodeMember, encodeMember, expectAlg, expectMember } from "./jwk.js";

/** The `AlgorithmIdentifier` of rsaEncryption (1.2.840.113549.1.1.1). */
export const IDENTIFIER = concat(encode(Tag.OID, [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1]), encode(Tag.NULL));

/** @type {JwkText[]} */
const PRIVATE_FIELDS = ["n", "e", "d", "p", "q", "dp", "dq", "qi"];

/** @typedef {[n: Uint8Array, e: Uint8Array, ...secrets: Uint8Array[]]} Fields */

/**
 * Returns the JWK names of a key's integers, in the order of PKCS #1.
 *
 * @param {KeyType} type
 */
const fieldNames = (type) => (type === "private" ? PRIVATE_FIELDS : PRIVATE_FIELDS.slice(0, 2));

/** @type {(type: KeyType, der: Uint8Array) => Fields} */
function decodeFields(type, der) {
  const reader = DerReader.sequence(der);
  if (type === "private") reader.version(0);
  const fields = fieldNames(type).map(() => reader.integer());
  reader.end();
  return /** @type {Fields} */ (fields);
}

/** @type {(type: KeyType, fields: Fields, hash: Hash) => KeyMaterial} */
function rsaKey(type, fields, hash) {
  const [modulus, exponent] = [trimInteger(fields[0]), trimInteger(fields[1])];
  if (![modulus, exponent].every((integer) => (integer.at(-1) ?? 0) % 2 === 1)) throw dataError("an RSA modulus and exponent must be odd");
  const modulusLength = modulus.length * 8 - (Math.clz32(modulus[0] ?? 0) - 24);
  const version = type === "private" ? encode(Tag.INTEGER, [0]) : [];
  const bytes = encode(Tag.SEQUENCE, version, ...fields.map(encodeInteger));
  return { type, bytes, details: { modulusLength, publicExponent: exponent, hash } };
}

/** @type {(jwk: Jwk, hash: Hash, alg: string) => KeyMaterial} */
function importJwk(jwk, hash, alg) {
  expectMember(jwk, "kty", "RSA");
  expectAlg(jwk, alg);
  if (jwk.oth !== undefined) throw dataError("RSA keys with more than two primes are not supported");
  const type = jwk.d === undefined ? "public" : "private";
  return rsaKey(type, /** @type {Fields} */ (fieldNames(type).map((name) => decodeMember(jwk, name))), hash);
}

/** @type {Operations["generateKey"]} */
function generateKey(parameters) {
  const modulusLength = required(parameters, "modulusLength", toUint32);
  const exponent = required(parameters, "publicExponent", toBytes).reduce((sum, byte) => sum * 256 + byte, 0);
  const hash = required(parameters, "hash", toHash);
  return () => {
    const der = callHost((host) => host.rsaGenerate(modulusLength, Math.min(exponent, 0xffff_ffff)));
    const fields = decodeFields("private", der);
    return [rsaKey("private", fields, hash), rsaKey("public", [fields[0], fields[1]], hash)];
  };
}

/**
 * Returns the parts of an algorithm that concern keys.
 *
 * @param {(hash: Hash) => string} algOf Returns the `alg` of a JWK.
 * @returns {Omit<Algorithm, "name" | "usages">}
 */
const keyOperations = (algOf) => ({
  formats: ["spki", "pkcs8", "jwk"],
  generateKey,
  importKey(parameters) {
    const hash = required(parameters, "hash", toHash);
    return (data) => {
      if (data.format === "jwk") return importJwk(data.jwk, hash, algOf(hash));
      const type = data.format === "pkcs8" ? "private" : "public";
      return rsaKey(type, decodeFields(type, openContainer(data, IDENTIFIER)), hash);
    };
  },
  exportKey(format, key) {
    if (format !== "jwk") return encodeContainer(format, IDENTIFIER, key.bytes);
    const members = decodeFields(key.type, key.bytes).map((field, index) => [PRIVATE_FIELDS[index], encodeMember(field)]);
    return { kty: "RSA", alg: algOf(hashOf(key)), ...Object.fromEntries(members) };
  },
});

/** @type {(name: string, algPrefix: string, toPadding: (parameters: Parameters) => RsaPadding) => Algorithm} */
const signatureScheme = (name, algPrefix, toPadding) => ({
  name,
  usages: { private: ["sign"], public: ["verify"] },
  ...keyOperations((hash) => algPrefix + hash.jwkSuffix),
  sign(parameters) {
    const padding = toPadding(parameters);
    return (key, data) => callHost((host) => host.rsaSign(padding, hashOf(key).id, key.bytes, data));
  },
  verify(parameters) {
    const padding = toPadding(parameters);
    return (key, data, signature) => callHost((host) => host.rsaVerify(padding, hashOf(key).id, key.bytes, data, signature));
  },
});

/** @type {(direction: "rsaOaepEncrypt" | "rsaOaepDecrypt") => Operations["encrypt"]} */
const oaepOperation = (direction) => (parameters) => {
  const label = optional(parameters, "label", toBytes) ?? new Uint8Array(0);
  return (key, data) => callHost((host) => host[direction](hashOf(key).id, key.bytes, label, data));
};

export const RSA_PKCS1 = signatureScheme("RSASSA-PKCS1-v1_5", "RS", () => ({ tag: "pkcs1" }));
export const RSA_PSS = signatureScheme("RSA-PSS", "PS", (parameters) => ({ tag: "pss", val: required(parameters, "saltLength", toUint32) }));

/** @type {Algorithm} */
export const RSA_OAEP = {
  name: "RSA-OAEP",
  usages: { private: ["decrypt", "unwrapKey"], public: ["encrypt", "wrapKey"] },
  ...keyOperations((hash) => (hash.id === "sha1" ? "RSA-OAEP" : `RSA-OAEP-${hash.jwkSuffix}`)),
  encrypt: oaepOperation("rsaOaepEncrypt"),
  decrypt: oaepOperation("rsaOaepDecrypt"),
};
