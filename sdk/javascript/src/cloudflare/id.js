// Object IDs. The key of an object is `CLASS/ID`, so a change to this derivation would orphan stored objects.
//
// An ID has 64 hexadecimal digits. The first 56 are random, or are those of the SHA-256 of `CLASS/NAME`. The rest are the
// first 8 of the SHA-256 of `CLASS/FIRST56`, so that a mistyped ID or one of another class is rejected.

/// <reference lib="esnext.typedarrays" />
/// <reference path="../crypto/interface.d.ts" />

import { encode } from "#engine";

import { callHost, randomKey } from "../crypto/host.js";

const ID_DIGITS = 64;
const UNIQUE_DIGITS = 56;

/** @type {(className: string, text: string) => string} */
const hash = (className, text) => callHost((host) => host.digest("sha256", encode(`${className}/${text}`))).toHex();

/** @type {(className: string, digits: string) => string} */
function withChecksum(className, digits) {
  const unique = digits.slice(0, UNIQUE_DIGITS);
  return (unique + hash(className, unique)).slice(0, ID_DIGITS);
}

/** @type {(id: DurableObjectId) => string} */
export let keyOf;

export class DurableObjectId {
  #key;

  static {
    keyOf = (id) => id.#key;
  }

  /**
   * @param {string} key
   * @param {string} [name]
   */
  constructor(key, name) {
    this.#key = key;
    this.name = name;
  }

  /** @param {DurableObjectId} other */
  equals(other) {
    return this.#key === other.#key;
  }

  toString() {
    return this.#key.slice(this.#key.indexOf("/") + 1);
  }

  get [Symbol.toStringTag]() {
    return "DurableObjectId";
  }
}

/** @type {(className: string, name: string) => string} */
export const keyOfName = (className, name) => `${className}/${withChecksum(className, hash(className, name))}`;

/** @param {string} className */
export const newUniqueId = (className) => new DurableObjectId(`${className}/${withChecksum(className, randomKey(UNIQUE_DIGITS / 2).toHex())}`);

/** @type {(className: string, text: string) => boolean} */
export const isId = (className, text) => text.length === ID_DIGITS && text === withChecksum(className, text);

/** @type {(className: string, text: string) => DurableObjectId} */
export function idFromString(className, text) {
  const digits = text.toLowerCase();
  if (!/^[0-9a-f]{64}$/.test(digits)) throw new TypeError("Invalid Durable Object ID: must be 64 hex digits");
  if (!isId(className, digits)) throw new TypeError("Durable Object ID is not valid for this namespace.");
  return new DurableObjectId(`${className}/${digits}`);
}
