// `CryptoKey`. Its material is out of reach of the handler's code, so a non-extractable key cannot be logged or serialized by accident.

/** @import { Key } from "./types.js" */

import { defineInterface } from "../web/webidl.js";

/**
 * The caller can modify `algorithm` and `usages`, so they are copies that no operation reads.
 *
 * @type {WeakMap<object, { key: Key, algorithm: object, usages: string[] }>}
 */
const slots = new WeakMap();

/**
 * @param {unknown} value
 * @param {string} name
 */
function slotsOf(value, name = "this") {
  const found = slots.get(/** @type {object} */ (value));
  if (found === undefined) throw new TypeError(`${name} must be a CryptoKey`);
  return found;
}

export class CryptoKey {
  constructor() {
    throw new TypeError("Illegal constructor");
  }

  get type() {
    return slotsOf(this).key.type;
  }

  get extractable() {
    return slotsOf(this).key.extractable;
  }

  get algorithm() {
    return slotsOf(this).algorithm;
  }

  get usages() {
    return slotsOf(this).usages;
  }
}
defineInterface(CryptoKey, "CryptoKey");

/**
 * @param {Key} key
 * @returns {CryptoKey}
 */
export function newCryptoKey(key) {
  const { hash, publicExponent } = key.details;
  const algorithm = {
    name: key.algorithm.name,
    ...key.details,
    ...(hash && { hash: { name: hash.name } }),
    ...(publicExponent && { publicExponent: publicExponent.slice() }),
  };
  const cryptoKey = Object.create(CryptoKey.prototype);
  slots.set(cryptoKey, { key, algorithm, usages: [...key.usages] });
  return cryptoKey;
}

/**
 * Returns the internal slots of a `CryptoKey`.
 *
 * @param {unknown} value
 * @param {string} name
 */
export const toKey = (value, name) => slotsOf(value, name).key;
