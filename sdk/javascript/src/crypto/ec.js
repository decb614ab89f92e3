// ECDSA and ECDH. A private key's bytes are its scalar, and a public key's bytes are an uncompressed point.

/** @import { NamedCurve } from "shardloom:shard/crypto@0.1.0" */
/** @import { Algorithm, Jwk, Key, KeyData, KeyMaterial } from "./types.js" */

import { isBuilding } from "../starting.js";
import { keyAgreement } from "./agreement.js";
import { concat, equal } from "./bytes.js";
import { DerReader, Tag, encode, encodeContainer, openContainer } from "./der.js";
import { dataError, notSupported } from "./errors.js";
import { toHash } from "./hash.js";
import { callHost } from "./host.js";
import { required, toText } from "./idl.js";
import { decodeMember, encodeMember, expectAlg, expectMember } from "./jwk.js";

/** @typedef {{ name: string, id: NamedCurve, size: number, alg: string, oid: Uint8Array }} Curve */

/** @type {Curve[]} */
const CURVES = [
  { name: "P-256", id: "p256", size: 32, alg: "ES256", oid: encode(Tag.OID, [0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7]) },
  { name: "P-384", id: "p384", size: 48, alg: "ES384", oid: encode(Tag.OID, [0x2b, 0x81, 0x04, 0, 34]) },
  { name: "P-521", id: "p521", size: 66, alg: "ES512", oid: encode(Tag.OID, [0x2b, 0x81, 0x04, 0, 35]) },
];
/** id-ecPublicKey (1.2.840.10045.2.1). */
export const KEY_OID = encode(Tag.OID, [0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1]);
/** The first byte of an uncompressed point. */
const UNCOMPRESSED = 4;

/** @param {string | undefined} name */
function findCurve(name) {
  const curve = CURVES.find((curve) => curve.name === name);
  if (curve === undefined) throw notSupported(`unsupported curve "${name}": use P-256, P-384 or P-521`);
  return curve;
}

/** @param {Key} key */
const curveOf = (key) => findCurve(key.details.namedCurve);

/** @type {(type: "private" | "public", curve: Curve, bytes: Uint8Array) => KeyMaterial} */
const ecKey = (type, curve, bytes) => ({ type, bytes, details: { namedCurve: curve.name } });

/** @type {(curve: Curve, point: Uint8Array) => KeyMaterial} */
function importPoint(curve, point) {
  // The build has no host to validate a key. The host validates it on each use anyway.
  const isUnchecked = isBuilding() && point[0] === UNCOMPRESSED && point.length === 1 + 2 * curve.size;
  return ecKey("public", curve, isUnchecked ? point : callHost((host) => host.ecNormalize(curve.id, point), dataError));
}

/** @type {(curve: Curve, scalar: Uint8Array, point: Uint8Array | undefined) => KeyMaterial} */
function importScalar(curve, scalar, point) {
  if (!isBuilding()) {
    const expected = callHost((host) => host.ecPublicKey(curve.id, scalar), dataError);
    if (point !== undefined && !equal(importPoint(curve, point).bytes, expected)) throw dataError("the public key does not match the private key");
  }
  return ecKey("private", curve, scalar);
}

/**
 * Imports an `ECPrivateKey` (RFC 5915).
 *
 * @type {(curve: Curve, der: Uint8Array) => KeyMaterial}
 */
function importPrivateDer(curve, der) {
  const reader = DerReader.sequence(der);
  reader.version(1);
  const [scalar, oid, point] = [reader.read(Tag.OCTET_STRING), reader.optional(Tag.FIELD_0), reader.optional(Tag.FIELD_1)];
  reader.end();
  if (scalar.length > curve.size || (oid !== undefined && !equal(oid, curve.oid))) throw dataError(`the key is not on ${curve.name}`);
  // Some encoders drop the scalar's leading zeros.
  return importScalar(curve, concat(new Uint8Array(curve.size - scalar.length), scalar), point && new DerReader(point).bitString());
}

/** @type {(curve: Curve, jwk: Jwk) => KeyMaterial} */
function importJwk(curve, jwk) {
  expectMember(jwk, "kty", "EC");
  expectMember(jwk, "crv", curve.name);
  const point = concat([UNCOMPRESSED], decodeMember(jwk, "x", curve.size), decodeMember(jwk, "y", curve.size));
  return jwk.d === undefined ? importPoint(curve, point) : importScalar(curve, decodeMember(jwk, "d", curve.size), point);
}

/** @type {(curve: Curve, data: KeyData) => KeyMaterial} */
function importKey(curve, data) {
  if (data.format === "jwk") return importJwk(curve, data.jwk);
  if (data.format === "raw") return importPoint(curve, data.bytes);
  return (data.format === "spki" ? importPoint : importPrivateDer)(curve, openContainer(data, concat(KEY_OID, curve.oid)));
}

/** @type {NonNullable<Algorithm["exportKey"]>} */
function exportKey(format, key) {
  const curve = curveOf(key);
  const point = key.type === "public" ? key.bytes : callHost((host) => host.ecPublicKey(curve.id, key.bytes));
  if (format === "raw") return point;
  if (format === "jwk") {
    const [x, y] = [encodeMember(point.subarray(1, 1 + curve.size)), encodeMember(point.subarray(1 + curve.size))];
    return { kty: "EC", crv: curve.name, x, y, ...(key.type === "private" && { d: encodeMember(key.bytes) }) };
  }
  const identifier = concat(KEY_OID, curve.oid);
  if (format === "spki") return encodeContainer(format, identifier, point);
  const publicKey = encode(Tag.FIELD_1, encode(Tag.BIT_STRING, [0], point));
  return encodeContainer(format, identifier, encode(Tag.SEQUENCE, encode(Tag.INTEGER, [1]), encode(Tag.OCTET_STRING, key.bytes), publicKey));
}

/**
 * Returns the parts of an algorithm that concern keys.
 *
 * @param {"ECDSA" | "ECDH"} name
 * @returns {Omit<Algorithm, "usages">}
 */
const keyOperations = (name) => ({
  name,
  formats: ["raw", "spki", "pkcs8", "jwk"],
  exportKey,
  generateKey(parameters) {
    const namedCurve = required(parameters, "namedCurve", toText);
    return () => {
      const curve = findCurve(namedCurve);
      const scalar = callHost((host) => host.ecGenerate(curve.id));
      const point = callHost((host) => host.ecPublicKey(curve.id, scalar));
      return [ecKey("private", curve, scalar), ecKey("public", curve, point)];
    };
  },
  importKey(parameters) {
    const namedCurve = required(parameters, "namedCurve", toText);
    return (data) => {
      const curve = findCurve(namedCurve);
      if (data.format === "jwk" && name === "ECDSA") expectAlg(data.jwk, curve.alg);
      return importKey(curve, data);
    };
  },
});

/** @type {Algorithm} */
export const ECDSA = {
  ...keyOperations("ECDSA"),
  usages: { private: ["sign"], public: ["verify"] },
  sign(parameters) {
    const hash = required(parameters, "hash", toHash);
    return (key, data) => callHost((host) => host.ecdsaSign(curveOf(key).id, hash.id, key.bytes, data));
  },
  verify(parameters) {
    const hash = required(parameters, "hash", toHash);
    return (key, data, signature) => callHost((host) => host.ecdsaVerify(curveOf(key).id, hash.id, key.bytes, data, signature));
  },
};

/** @type {Algorithm} */
export const ECDH = {
  ...keyOperations("ECDH"),
  ...keyAgreement((key, peer) => callHost((host) => host.ecdh(curveOf(key).id, key.bytes, peer.bytes))),
};
