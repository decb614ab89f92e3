// Ed25519 and X25519, with the key formats of RFC 8410 and RFC 8037.

/** @import { Algorithm, Jwk, KeyMaterial } from "./types.js" */

import { isBuilding } from "../starting.js";
import { keyAgreement } from "./agreement.js";
import { equal } from "./bytes.js";
import { DerReader, Tag, encode, encodeContainer, openContainer } from "./der.js";
import { dataError } from "./errors.js";
import { callHost, randomKey } from "./host.js";
import { decodeMember, encodeMember, expectAlg, expectMember } from "./jwk.js";

const KEY_BYTES = 32;

/** @type {(type: "private" | "public", bytes: Uint8Array) => KeyMaterial} */
function curveKey(type, bytes) {
  if (bytes.length !== KEY_BYTES) throw dataError(`the key must have ${KEY_BYTES} bytes`);
  return { type, bytes, details: {} };
}

/**
 * Returns the parts of an algorithm that concern keys.
 *
 * @param {"Ed25519" | "X25519"} name
 * @returns {Omit<Algorithm, "usages">}
 */
function keyOperations(name) {
  const isEdwards = name === "Ed25519";
  // The object identifiers are 1.3.101.112 and 1.3.101.110.
  const identifier = encode(Tag.OID, [0x2b, 101, isEdwards ? 112 : 110]);
  const publicKeyOf = (/** @type {Uint8Array} */ key) => callHost((host) => (isEdwards ? host.ed25519PublicKey(key) : host.x25519PublicKey(key)));

  /** @param {Jwk} jwk */
  function importJwk(jwk) {
    expectMember(jwk, "kty", "OKP");
    expectMember(jwk, "crv", name);
    if (isEdwards) expectAlg(jwk, name, "EdDSA");
    const point = decodeMember(jwk, "x", KEY_BYTES);
    if (jwk.d === undefined) return curveKey("public", point);
    const key = curveKey("private", decodeMember(jwk, "d"));
    // The build has no host for this check. No operation uses the JWK's public key.
    if (!isBuilding() && !equal(publicKeyOf(key.bytes), point)) throw dataError("the public key does not match the private key");
    return key;
  }

  return {
    name,
    formats: ["raw", "spki", "pkcs8", "jwk"],
    generateKey: () => () => {
      const key = randomKey(KEY_BYTES);
      return [curveKey("private", key), curveKey("public", publicKeyOf(key))];
    },
    importKey: () => (data) => {
      if (data.format === "jwk") return importJwk(data.jwk);
      if (data.format === "pkcs8") return curveKey("private", DerReader.only(Tag.OCTET_STRING, openContainer(data, identifier)));
      return curveKey("public", data.format === "raw" ? data.bytes : openContainer(data, identifier));
    },
    exportKey(format, { type, bytes }) {
      if (format === "raw") return bytes;
      if (format !== "jwk") return encodeContainer(format, identifier, type === "private" ? encode(Tag.OCTET_STRING, bytes) : bytes);
      const members = type === "private" ? { x: encodeMember(publicKeyOf(bytes)), d: encodeMember(bytes) } : { x: encodeMember(bytes) };
      return { kty: "OKP", crv: name, ...(isEdwards && { alg: name }), ...members };
    },
  };
}

/** @type {Algorithm} */
export const ED25519 = {
  ...keyOperations("Ed25519"),
  usages: { private: ["sign"], public: ["verify"] },
  sign: () => (key, data) => callHost((host) => host.ed25519Sign(key.bytes, data)),
  verify: () => (key, data, signature) => callHost((host) => host.ed25519Verify(key.bytes, data, signature)),
};

/** @type {Algorithm} */
export const X25519 = {
  ...keyOperations("X25519"),
  ...keyAgreement((key, peer) => callHost((host) => host.x25519(key.bytes, peer.bytes))),
};
