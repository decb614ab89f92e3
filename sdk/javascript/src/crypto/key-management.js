// The rules for generating, importing and exporting keys that apply to all algorithms.

/** @import { Operation } from "./algorithms.js" */
/** @import { Algorithm, Key, KeyData, KeyFormat, KeyType, KeyUsage } from "./types.js" */

import { toEnum } from "../web/webidl.js";
import { invalidAccess, notSupported, syntaxError } from "./errors.js";
import { toSequence } from "./idl.js";
import { checkPermissions } from "./jwk.js";
import { newCryptoKey } from "./key.js";

/** @type {KeyUsage[]} */
const USAGES = ["encrypt", "decrypt", "sign", "verify", "deriveKey", "deriveBits", "wrapKey", "unwrapKey"];
/** @type {KeyFormat[]} */
const FORMATS = ["raw", "spki", "pkcs8", "jwk"];

/** @param {unknown} value */
export const toFormat = (value) => /** @type {KeyFormat} */ (toEnum("format", value, FORMATS));

/**
 * Converts a list of usages, sorts it and removes duplicates.
 *
 * @param {unknown} value
 */
export function toUsages(value) {
  const usages = toSequence(value, "keyUsages").map((usage) => toEnum("a key usage", usage, USAGES));
  return USAGES.filter((usage) => usages.includes(usage));
}

/** @type {(subject: string, usages: KeyUsage[], allowed: KeyUsage[]) => void} */
function checkUsages(subject, usages, allowed) {
  const invalid = usages.find((usage) => !allowed.includes(usage));
  if (invalid !== undefined) throw syntaxError(`${subject} cannot have the usage "${invalid}"`);
}

/** @param {Key} key */
function newUsableKey(key) {
  if (key.type !== "public" && key.usages.length === 0) throw syntaxError(`a ${key.type} key needs at least one usage`);
  return newCryptoKey(key);
}

/** @type {(algorithm: Algorithm, format: KeyFormat) => void} */
function checkFormat({ name, formats }, format) {
  if (!formats.includes(format)) throw notSupported(`${name} keys do not have the ${format} format`);
}

/**
 * Returns the type of the key that a format holds. A JWK can hold either half of a pair.
 *
 * @type {(algorithm: Algorithm, format: KeyFormat, isPrivateJwk: boolean) => KeyType}
 */
function typeInFormat(algorithm, format, isPrivateJwk) {
  if (algorithm.usages.secret !== undefined) return "secret";
  return format === "pkcs8" || (format === "jwk" && isPrivateJwk) ? "private" : "public";
}

/**
 * @param {Operation<"generateKey">} operation
 * @param {boolean} extractable
 * @param {KeyUsage[]} usages
 */
export function generateKey({ algorithm, run }, extractable, usages) {
  checkUsages(`${algorithm.name} keys`, usages, Object.values(algorithm.usages).flat());
  const [first, publicKey] = run().map((material) =>
    newUsableKey({
      ...material,
      algorithm,
      extractable: extractable || material.type === "public",
      usages: usages.filter((usage) => algorithm.usages[material.type]?.includes(usage)),
    }),
  );
  return publicKey === undefined ? first : { privateKey: first, publicKey };
}

/**
 * @param {Operation<"importKey">} operation
 * @param {KeyData} data
 * @param {boolean} extractable
 * @param {KeyUsage[]} usages
 */
export function importKey({ algorithm, run }, data, extractable, usages) {
  checkFormat(algorithm, data.format);
  const type = typeInFormat(algorithm, data.format, data.format === "jwk" && data.jwk.d !== undefined);
  checkUsages(`${type} ${algorithm.name} keys`, usages, algorithm.usages[type] ?? []);
  if (extractable && algorithm.exportKey === undefined) throw syntaxError(`${algorithm.name} keys cannot be extractable`);
  if (data.format === "jwk") checkPermissions(data.jwk, algorithm.sign === undefined ? "enc" : "sig", extractable, usages);
  return newUsableKey({ ...run(data), algorithm, extractable, usages });
}

/**
 * Returns a copy of a key, as bytes or as a JWK.
 *
 * @param {KeyFormat} format
 * @param {Key} key
 */
export function exportKey(format, key) {
  const { algorithm, type } = key;
  if (algorithm.exportKey === undefined) throw notSupported(`${algorithm.name} keys cannot be exported`);
  if (!key.extractable) throw invalidAccess("the key is not extractable");
  checkFormat(algorithm, format);
  if (typeInFormat(algorithm, format, type === "private") !== type) throw invalidAccess(`the ${format} format cannot hold a ${type} key`);
  const exported = algorithm.exportKey(format, key);
  return exported instanceof Uint8Array ? exported.slice() : { ...exported, key_ops: [...key.usages], ext: true };
}
