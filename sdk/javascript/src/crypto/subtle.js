// `crypto.subtle`. This directory implements the rules and key formats of the Web Cryptography API, and the host does the arithmetic.
//
// Each method finishes its work before it returns its promise, so it needs no copy of its data.

/** @import { Algorithm, Key, KeyData, KeyUsage } from "./types.js" */

import { decode, encode } from "#engine";

import { defineInterface } from "../web/webidl.js";
import { normalize } from "./algorithms.js";
import { concat, toBuffer } from "./bytes.js";
import { dataError, invalidAccess } from "./errors.js";
import { toHash } from "./hash.js";
import { callHost } from "./host.js";
import { toBytes, toUint32, toView } from "./idl.js";
import { toJwk } from "./jwk.js";
import { exportKey, generateKey, importKey, toFormat, toUsages } from "./key-management.js";
import { toKey } from "./key.js";

/**
 * Returns `key` if the operation may use it.
 *
 * @param {Key} key
 * @param {{ algorithm: Algorithm }} operation
 * @param {KeyUsage} usage
 */
function permitted(key, { algorithm }, usage) {
  if (key.algorithm !== algorithm) throw invalidAccess(`the key is for ${key.algorithm.name}, not ${algorithm.name}`);
  if (!key.usages.includes(usage)) throw invalidAccess(`the key does not have the usage "${usage}"`);
  return key;
}

/** @type {(usage: "encrypt" | "decrypt" | "sign", algorithm: unknown, cryptoKey: unknown, data: unknown) => ArrayBuffer} */
function transform(usage, algorithm, cryptoKey, data) {
  const key = toKey(cryptoKey, "key");
  const operation = normalize(algorithm, usage);
  const bytes = toView(data, "data");
  return toBuffer(operation.run(permitted(key, operation, usage), bytes));
}

/** @param {Uint8Array} bytes */
function parseJwk(bytes) {
  let value;
  try {
    value = JSON.parse(decode(bytes) ?? "");
  } catch {
    throw dataError("the unwrapped key is not JSON");
  }
  return toJwk(value);
}

/** @param {unknown} receiver */
function checkReceiver(receiver) {
  if (receiver !== subtle) throw new TypeError("Illegal invocation: call this method on crypto.subtle");
}

export class SubtleCrypto {
  constructor() {
    throw new TypeError("Illegal constructor");
  }

  /** @type {(algorithm: unknown, key: unknown, data: unknown) => Promise<ArrayBuffer>} */
  async encrypt(algorithm, key, data) {
    checkReceiver(this);
    return transform("encrypt", algorithm, key, data);
  }

  /** @type {(algorithm: unknown, key: unknown, data: unknown) => Promise<ArrayBuffer>} */
  async decrypt(algorithm, key, data) {
    checkReceiver(this);
    return transform("decrypt", algorithm, key, data);
  }

  /** @type {(algorithm: unknown, key: unknown, data: unknown) => Promise<ArrayBuffer>} */
  async sign(algorithm, key, data) {
    checkReceiver(this);
    return transform("sign", algorithm, key, data);
  }

  /** @type {(algorithm: unknown, key: unknown, signature: unknown, data: unknown) => Promise<boolean>} */
  async verify(algorithm, key, signature, data) {
    checkReceiver(this);
    const verifyingKey = toKey(key, "key");
    const operation = normalize(algorithm, "verify");
    const [signatureBytes, bytes] = [toView(signature, "signature"), toView(data, "data")];
    return operation.run(permitted(verifyingKey, operation, "verify"), bytes, signatureBytes);
  }

  /** @type {(algorithm: unknown, data: unknown) => Promise<ArrayBuffer>} */
  async digest(algorithm, data) {
    checkReceiver(this);
    // A wrong type is reported before an unknown algorithm, whose getters can still change the data.
    toView(data, "data");
    const hash = toHash(algorithm);
    return toBuffer(callHost((host) => host.digest(hash.id, toView(data, "data"))));
  }

  /** @type {(algorithm: unknown, extractable: unknown, keyUsages: unknown) => Promise<unknown>} */
  async generateKey(algorithm, extractable, keyUsages) {
    checkReceiver(this);
    const usages = toUsages(keyUsages);
    return generateKey(normalize(algorithm, "generateKey"), Boolean(extractable), usages);
  }

  /** @type {(algorithm: unknown, baseKey: unknown, derivedKeyType: unknown, extractable: unknown, keyUsages: unknown) => Promise<unknown>} */
  async deriveKey(algorithm, baseKey, derivedKeyType, extractable, keyUsages) {
    checkReceiver(this);
    const [key, usages] = [toKey(baseKey, "baseKey"), toUsages(keyUsages)];
    const derivation = normalize(algorithm, "deriveBits");
    const [importing, length] = [normalize(derivedKeyType, "importKey"), normalize(derivedKeyType, "getKeyLength")];
    const bytes = derivation.run(permitted(key, derivation, "deriveKey"), length.run());
    return importKey(importing, { format: "raw", bytes }, Boolean(extractable), usages);
  }

  /** @type {(algorithm: unknown, baseKey: unknown, length?: unknown) => Promise<ArrayBuffer>} */
  async deriveBits(algorithm, baseKey, length = null) {
    checkReceiver(this);
    const [key, bits] = [toKey(baseKey, "baseKey"), length === null ? null : toUint32(length, "length")];
    const derivation = normalize(algorithm, "deriveBits");
    return toBuffer(derivation.run(permitted(key, derivation, "deriveBits"), bits));
  }

  /** @type {(format: unknown, keyData: unknown, algorithm: unknown, extractable: unknown, keyUsages: unknown) => Promise<unknown>} */
  async importKey(format, keyData, algorithm, extractable, keyUsages) {
    checkReceiver(this);
    const [keyFormat, usages] = [toFormat(format), toUsages(keyUsages)];
    const importing = normalize(algorithm, "importKey");
    /** @type {KeyData} */
    const data = keyFormat === "jwk" ? { format: keyFormat, jwk: toJwk(keyData) } : { format: keyFormat, bytes: toBytes(keyData, "keyData") };
    return importKey(importing, data, Boolean(extractable), usages);
  }

  /** @type {(format: unknown, key: unknown) => Promise<unknown>} */
  async exportKey(format, key) {
    checkReceiver(this);
    const exported = exportKey(toFormat(format), toKey(key, "key"));
    return exported instanceof Uint8Array ? toBuffer(exported) : exported;
  }

  /** @type {(format: unknown, key: unknown, wrappingKey: unknown, wrapAlgorithm: unknown) => Promise<ArrayBuffer>} */
  async wrapKey(format, key, wrappingKey, wrapAlgorithm) {
    checkReceiver(this);
    const [keyFormat, inner, outer] = [toFormat(format), toKey(key, "key"), toKey(wrappingKey, "wrappingKey")];
    const wrapping = normalize(wrapAlgorithm, "wrapKey", "encrypt");
    permitted(outer, wrapping, "wrapKey");
    const exported = exportKey(keyFormat, inner);
    if (exported instanceof Uint8Array) return toBuffer(wrapping.run(outer, exported));
    const json = encode(JSON.stringify(exported));
    // AES-KW needs a multiple of 8 bytes, and JSON can end in spaces.
    const padding = wrapping.algorithm.name === "AES-KW" ? -json.length & 7 : 0;
    return toBuffer(wrapping.run(outer, concat(json, encode(" ".repeat(padding)))));
  }

  /**
   * @param {unknown} format
   * @param {unknown} wrappedKey
   * @param {unknown} unwrappingKey
   * @param {unknown} unwrapAlgorithm
   * @param {unknown} unwrappedKeyAlgorithm
   * @param {unknown} extractable
   * @param {unknown} keyUsages
   */
  async unwrapKey(format, wrappedKey, unwrappingKey, unwrapAlgorithm, unwrappedKeyAlgorithm, extractable, keyUsages) {
    checkReceiver(this);
    const [keyFormat, outer, usages] = [toFormat(format), toKey(unwrappingKey, "unwrappingKey"), toUsages(keyUsages)];
    const [unwrapping, importing] = [normalize(unwrapAlgorithm, "unwrapKey", "decrypt"), normalize(unwrappedKeyAlgorithm, "importKey")];
    const wrapped = toView(wrappedKey, "wrappedKey");
    const bytes = unwrapping.run(permitted(outer, unwrapping, "unwrapKey"), wrapped);
    /** @type {KeyData} */
    const data = keyFormat === "jwk" ? { format: keyFormat, jwk: parseJwk(bytes) } : { format: keyFormat, bytes };
    return importKey(importing, data, Boolean(extractable), usages);
  }
}
defineInterface(SubtleCrypto, "SubtleCrypto");

/** @type {SubtleCrypto} */
export const subtle = Object.create(SubtleCrypto.prototype);
