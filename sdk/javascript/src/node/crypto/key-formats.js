// Reads and writes asymmetric keys as PEM, DER and JWK, with the algorithms behind `crypto.subtle`.

/** @import { Algorithm, Jwk, Key, KeyData } from "../../crypto/types.js" */

import { concat } from "../../crypto/bytes.js";
import { ED25519 } from "../../crypto/curve25519.js";
import { DerReader, Tag, encode, encodeContainer } from "../../crypto/der.js";
import { ECDSA, KEY_OID } from "../../crypto/ec.js";
import { IDENTIFIER as RSA_IDENTIFIER, RSA_PKCS1 } from "../../crypto/rsa.js";
import { toBuffer } from "../binary.js";
import { withCode } from "../errors.js";

/** @typedef {{ key: unknown, format?: string, type?: string, encoding?: BufferEncoding }} KeyInput */

/** @type {[Algorithm, Record<string, string>][]} */
const KEY_TYPES = [
  // A key in Node.js has no hash. `signatures.js` replaces this one.
  [RSA_PKCS1, { hash: "SHA-256" }],
  [ECDSA, { namedCurve: "P-256" }],
  [ECDSA, { namedCurve: "P-384" }],
  [ECDSA, { namedCurve: "P-521" }],
  [ED25519, {}],
];

/** @param {string} message */
const unsupportedKey = (message) => withCode("ERR_OSSL_UNSUPPORTED", new Error(message));

/**
 * Converts the contents of a PEM block to SPKI or PKCS #8.
 *
 * @type {(label: string, der: Uint8Array) => KeyData}
 */
function toContainer(label, der) {
  switch (label) {
    case "PUBLIC KEY":
      return { format: "spki", bytes: der };
    case "PRIVATE KEY":
      return { format: "pkcs8", bytes: der };
    case "RSA PUBLIC KEY":
      return { format: "spki", bytes: encodeContainer("spki", RSA_IDENTIFIER, der) };
    case "RSA PRIVATE KEY":
      return { format: "pkcs8", bytes: encodeContainer("pkcs8", RSA_IDENTIFIER, der) };
    case "EC PRIVATE KEY": {
      const fields = DerReader.sequence(der);
      for (const skipped of [Tag.INTEGER, Tag.OCTET_STRING]) fields.read(skipped);
      return { format: "pkcs8", bytes: encodeContainer("pkcs8", concat(KEY_OID, fields.read(Tag.FIELD_0)), der) };
    }
    case "CERTIFICATE": {
      const fields = new DerReader(DerReader.sequence(der).read(Tag.SEQUENCE));
      // The key follows the version, serial number, signature algorithm, issuer, validity and subject.
      for (const skipped of [Tag.FIELD_0, Tag.INTEGER, ...Array(4).fill(Tag.SEQUENCE)]) fields.optional(skipped);
      return { format: "spki", bytes: encode(Tag.SEQUENCE, fields.read(Tag.SEQUENCE)) };
    }
    default:
      throw unsupportedKey(`unsupported key encoding: ${label}`);
  }
}

/**
 * A key in Node.js is not bound to an algorithm.
 *
 * @param {Jwk} jwk
 */
function withoutAlg(jwk) {
  const copy = { ...jwk };
  delete copy.alg;
  return copy;
}

/** @param {Algorithm} algorithm One of `KEY_TYPES`, which can all import and export keys. */
const operationsOf = (algorithm) => /** @type {Required<Algorithm>} */ (algorithm);

/** @type {(input: KeyInput, wanted: "public" | "private") => KeyData} */
function toKeyData({ key, format, type = "", encoding }, wanted) {
  if (format === "jwk") return { format, jwk: withoutAlg(/** @type {Jwk} */ (key)) };
  const bytes = toBuffer(/** @type {string} */ (key), encoding);
  const labels = { spki: "PUBLIC KEY", pkcs8: "PRIVATE KEY", pkcs1: `RSA ${wanted.toUpperCase()} KEY`, sec1: "EC PRIVATE KEY" };
  if (format === "der") return toContainer(Reflect.get(labels, type) ?? type, new Uint8Array(bytes));
  const pattern = wanted === "private" ? /-----BEGIN ([A-Z ]*PRIVATE KEY)-----([^-]+)-----END/ : /-----BEGIN ([A-Z ]*KEY|CERTIFICATE)-----([^-]+)-----END/;
  const [, label, base64] = pattern.exec(bytes.toString()) ?? [];
  if (label === undefined || base64 === undefined) throw unsupportedKey(`expected an unencrypted ${wanted} key in PEM format`);
  return toContainer(label, new Uint8Array(toBuffer(base64, "base64")));
}

/**
 * Returns the key in the input. It can be private even if a public key is wanted.
 *
 * @type {(input: KeyInput, wanted: "public" | "private") => Key}
 */
export function decodeKey(input, wanted) {
  const data = toKeyData(input, wanted);
  for (const [algorithm, parameters] of KEY_TYPES) {
    try {
      return { ...operationsOf(algorithm).importKey(parameters)(data), algorithm, extractable: true, usages: [] };
    } catch (error) {
      if (/** @type {Error} */ (error).name !== "DataError") throw error;
    }
  }
  throw unsupportedKey("expected a valid RSA, P-256, P-384, P-521 or Ed25519 key");
}

/** @param {Key} key */
export const toJwk = (key) => withoutAlg(/** @type {Jwk} */ (operationsOf(key.algorithm).exportKey("jwk", key)));

/** @param {Key} key */
export function publicHalf(key) {
  if (key.type === "public") return key;
  return decodeKey({ format: "jwk", key: { ...toJwk(key), d: undefined } }, "public");
}

/** @type {(key: Key, format: string | undefined, type: string | undefined) => string | Buffer} */
export function encodeKey(key, format, type) {
  const container = key.type === "public" ? "spki" : "pkcs8";
  if (type !== container) throw unsupportedKey(`a ${key.type} key can be exported only as ${container} or as a JWK`);
  const der = toBuffer(/** @type {Uint8Array} */ (operationsOf(key.algorithm).exportKey(container, key)).slice());
  const label = `${key.type.toUpperCase()} KEY`;
  return format === "der" ? der : `-----BEGIN ${label}-----\n${der.toString("base64").replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`;
}
