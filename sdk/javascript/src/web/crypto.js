// `crypto` and its random values. `subtle-crypto.js` adds the rest if the handler mentions it.

import { fillRandom } from "../crypto/random.js";
import { defineInterface } from "./webidl.js";

/** The standard's limit on one call of `getRandomValues`. */
const RANDOM_BYTES_MAX = 65_536;

const TYPED_ARRAY_PROTOTYPE = Object.getPrototypeOf(Uint8Array.prototype);

export class Crypto {
  constructor() {
    throw new TypeError("Illegal constructor");
  }

  /**
   * @template {ArrayBufferView} T
   * @param {T} array
   */
  getRandomValues(array) {
    if (!ArrayBuffer.isView(array)) throw new TypeError("getRandomValues expects a typed array");
    const type = Reflect.get(TYPED_ARRAY_PROTOTYPE, Symbol.toStringTag, array);
    if (type === undefined || type.startsWith("Float")) throw new DOMException("getRandomValues expects an array of integers", "TypeMismatchError");
    if (array.byteLength > RANDOM_BYTES_MAX) throw new DOMException(`getRandomValues fills at most ${RANDOM_BYTES_MAX} bytes`, "QuotaExceededError");
    fillRandom(new Uint8Array(array.buffer, array.byteOffset, array.byteLength));
    return array;
  }

  randomUUID() {
    const bytes = fillRandom(new Uint8Array(16));
    // The version and variant of RFC 9562.
    bytes[6] = ((bytes[6] ?? 0) & 0x0f) | 0x40;
    bytes[8] = ((bytes[8] ?? 0) & 0x3f) | 0x80;
    const digits = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
    return digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
}
defineInterface(Crypto, "Crypto");

/** @type {Crypto} */
export const crypto = Object.create(Crypto.prototype);
