// Object IDs. The key of an object is `CLASS/ID`, so a change to this derivation would orphan stored objects.
//
// An ID has 64 hexadecimal digits. The first 56 are random, or are those of the SHA-256 of `CLASS/NAME`. The rest are the
// first 8 of the SHA-256 of `CLASS/FIRST56`, so that a mistyped ID or one of another class is rejected.
//
// An ID with a jurisdiction starts with a prefix: a mark of 12 digits, and the jurisdiction's name in 16
// digits, padded with zero bytes. The next 28 digits are random, or are those of the SHA-256 of
// `CLASS/PREFIXNAME`. The node reads the prefix in `runtime/protocol/src/durable_objects.rs`.

/// <reference lib="esnext.typedarrays" />
/// <reference path="../crypto/interface.d.ts" />

import { encode } from "#engine";

import { callHost, randomKey } from "../crypto/host.js";

const ID_DIGITS = 64;
const UNIQUE_DIGITS = 56;
const JURISDICTION_MARK = "6a7572697364";
const JURISDICTION_BYTES_MAX = 8;
const PREFIX_DIGITS = JURISDICTION_MARK.length + 2 * JURISDICTION_BYTES_MAX;

/** @type {(className: string, text: string) => string} */
const hash = (className, text) => callHost((host) => host.digest("sha256", encode(`${className}/${text}`))).toHex();

/** @type {(className: string, digits: string) => string} */
function withChecksum(className, digits) {
  const unique = digits.slice(0, UNIQUE_DIGITS);
  return (unique + hash(className, unique)).slice(0, ID_DIGITS);
}

/**
 * Returns the prefix of the IDs in a jurisdiction, which is empty for `null` and `undefined`.
 *
 * @param {string | null | undefined} jurisdiction
 */
export function prefixFor(jurisdiction) {
  if (jurisdiction === undefined || jurisdiction === null) return "";
  const name = `${jurisdiction}`;
  const invalid = `Invalid jurisdiction ${JSON.stringify(name)}`;
  if (!/^[a-z0-9][a-z0-9_-]*$/.test(name)) {
    throw new TypeError(`${invalid}: a pool's name has lower-case letters, digits, "-" and "_", and starts with a letter or digit`);
  }
  if (name.length > JURISDICTION_BYTES_MAX) {
    throw new TypeError(`${invalid}: an ID holds at most ${JURISDICTION_BYTES_MAX} bytes of a pool's name; use a pool with a shorter name`);
  }
  return (JURISDICTION_MARK + encode(name).toHex()).padEnd(PREFIX_DIGITS, "0");
}

/**
 * Returns the prefix of a key's ID, which is empty if the ID has no jurisdiction.
 *
 * @param {string} key
 */
function prefixOf(key) {
  const start = key.indexOf("/") + 1;
  return key.startsWith(JURISDICTION_MARK, start) ? key.slice(start, start + PREFIX_DIGITS) : "";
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

  get jurisdiction() {
    const bytes = prefixOf(this.#key).slice(JURISDICTION_MARK.length).match(/../g);
    return bytes?.map((byte) => String.fromCharCode(parseInt(byte, 16))).join("").replaceAll("\0", "");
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

/** @type {(className: string, name: string, prefix: string) => string} */
export const keyOfName = (className, name, prefix) =>
  `${className}/${withChecksum(className, prefix + hash(className, prefix + name))}`;

/** @type {(key: string, name: string) => boolean} */
export const isKeyOfName = (key, name) => keyOfName(key.slice(0, key.indexOf("/")), name, prefixOf(key)) === key;

/** @type {(className: string, prefix: string) => DurableObjectId} */
export const newUniqueId = (className, prefix) =>
  new DurableObjectId(`${className}/${withChecksum(className, prefix + randomKey(UNIQUE_DIGITS / 2).toHex())}`);

/** @type {(className: string, text: string) => boolean} */
export const isId = (className, text) => text.length === ID_DIGITS && text === withChecksum(className, text);

/** @type {(className: string, text: string) => DurableObjectId} */
export function idFromString(className, text) {
  const digits = text.toLowerCase();
  if (!/^[0-9a-f]{64}$/.test(digits)) throw new TypeError("Invalid Durable Object ID: must be 64 hex digits");
  if (!isId(className, digits)) throw new TypeError("Durable Object ID is not valid for this namespace.");
  return new DurableObjectId(`${className}/${digits}`);
}
