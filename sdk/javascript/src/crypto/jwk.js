// JSON Web Keys (RFC 7517).

/** @import { Jwk, JwkText, KeyUsage } from "./types.js" */

import { isObject, viewOf } from "../web/webidl.js";
import { dataError } from "./errors.js";
import { optional, toSequence, toText } from "./idl.js";

/** @type {JwkText[]} */
const TEXT_MEMBERS = ["alg", "crv", "d", "dp", "dq", "e", "k", "kty", "n", "p", "q", "qi", "use", "x", "y"];

/**
 * Converts a `JsonWebKey` dictionary.
 *
 * @param {unknown} value
 */
export function toJwk(value) {
  if (!isObject(value) || viewOf(value) !== undefined) throw new TypeError("a key in the jwk format must be an object");
  const dictionary = /** @type {Record<string, unknown>} */ (value);
  const members = [
    ...TEXT_MEMBERS.map((member) => [member, optional(dictionary, member, toText)]),
    ["ext", optional(dictionary, "ext", Boolean)],
    ["key_ops", optional(dictionary, "key_ops", toSequence)?.map(toText)],
    ["oth", optional(dictionary, "oth", toSequence)],
  ];
  return /** @type {Jwk} */ (Object.fromEntries(members.filter(([, member]) => member !== undefined)));
}

/**
 * Checks that a key allows what the caller asks for.
 *
 * @param {Jwk} jwk
 * @param {"sig" | "enc"} use
 * @param {boolean} extractable
 * @param {KeyUsage[]} usages
 */
export function checkPermissions(jwk, use, extractable, usages) {
  if (usages.length > 0 && jwk.use !== undefined) expectMember(jwk, "use", use);
  if (jwk.ext === false && extractable) throw dataError('the JWK cannot be extractable: its "ext" is false');
  if (jwk.key_ops === undefined) return;
  const operations = new Set(jwk.key_ops);
  if (operations.size < jwk.key_ops.length) throw dataError('the JWK has duplicates in "key_ops"');
  const missing = usages.find((usage) => !operations.has(usage));
  if (missing !== undefined) throw dataError(`the JWK's "key_ops" does not include "${missing}"`);
}

/**
 * @param {Jwk} jwk
 * @param {JwkText} member
 * @param {string[]} allowed
 */
export function expectMember(jwk, member, ...allowed) {
  if (!allowed.some((value) => value === jwk[member])) throw dataError(`the JWK's "${member}" must be ${allowed.join(" or ")}`);
}

/**
 * Checks the optional member `alg`.
 *
 * @param {Jwk} jwk
 * @param {string[]} allowed
 */
export function expectAlg(jwk, ...allowed) {
  if (jwk.alg !== undefined) expectMember(jwk, "alg", ...allowed);
}

/**
 * Decodes a required member from Base64url.
 *
 * @param {Jwk} jwk
 * @param {JwkText} member
 * @param {number} [length] The expected number of bytes.
 */
export function decodeMember(jwk, member, length) {
  // Some issuers publish padded or plain Base64, which Node.js accepts too.
  const text = jwk[member]?.replace(/={1,2}$/, "");
  if (text === undefined) throw dataError(`the JWK has no "${member}"`);
  if (/[^\w+/-]/.test(text) || text.length % 4 === 1) throw dataError(`the JWK's "${member}" is not Base64url`);
  const binary = atob(text.replaceAll("-", "+").replaceAll("_", "/"));
  if (length !== undefined && binary.length !== length) throw dataError(`the JWK's "${member}" must have ${length} bytes`);
  const bytes = new Uint8Array(binary.length);
  for (let index = 0; index < bytes.length; index++) bytes[index] = binary.charCodeAt(index);
  return bytes;
}

/** @param {Uint8Array} bytes */
export function encodeMember(bytes) {
  const binary = Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
  return btoa(binary).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}
