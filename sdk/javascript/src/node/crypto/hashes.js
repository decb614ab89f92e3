// The hashes, HMAC and key derivation of `node:crypto`, from `@noble/hashes`.

import { hkdf as nobleHkdf } from "@noble/hashes/hkdf.js";
import { hmac } from "@noble/hashes/hmac.js";
import { md5, ripemd160, sha1 } from "@noble/hashes/legacy.js";
import { pbkdf2 as noblePbkdf2 } from "@noble/hashes/pbkdf2.js";
import { sha224, sha256, sha384, sha512, sha512_256 } from "@noble/hashes/sha2.js";
import { sha3_256, sha3_384, sha3_512 } from "@noble/hashes/sha3.js";

import { callHost } from "../../crypto/host.js";
import { scrypt as hostScrypt } from "../../crypto/scrypt.js";
import { toBuffer } from "../binary.js";
import { withCallback } from "../callbacks.js";
import { withCode } from "../errors.js";
import { SecretKeyObject } from "./keys.js";

/** @typedef {import("../binary.js").Binary} Binary */
/** @typedef {{ update(bytes: Uint8Array): unknown, digest(): Uint8Array, clone(): HashState }} HashState */

/** @type {Record<string, import("@noble/hashes/utils.js").CHash>} */
const ALGORITHMS = {
  md5,
  ripemd160,
  sha1,
  sha224,
  sha256,
  sha384,
  sha512,
  "sha512-256": sha512_256,
  "sha3-256": sha3_256,
  "sha3-384": sha3_384,
  "sha3-512": sha3_512,
};

const HOST_HASHES = /** @type {const} */ (["sha1", "sha256", "sha384", "sha512"]);

export const getHashes = () => Object.keys(ALGORITHMS);

/** @param {string} name */
function algorithm(name) {
  const normalized = name.toLowerCase().replace(/^rsa-/, "").replace(/^sha-/, "sha");
  const found = Object.hasOwn(ALGORITHMS, normalized) && ALGORITHMS[normalized];
  if (found) return found;
  throw withCode("ERR_CRYPTO_INVALID_DIGEST", new Error(`Digest method not supported: ${name}. Use one of ${getHashes().join(", ")}`));
}

/** @param {Binary | SecretKeyObject} key */
const keyBytes = (key) => toBuffer(key instanceof SecretKeyObject ? /** @type {Buffer} */ (key.export()) : key);

export class Hash {
  /** @type {HashState | undefined} */
  #state;

  /** @param {HashState} state */
  constructor(state) {
    this.#state = state;
  }

  /**
   * @param {Binary} data
   * @param {BufferEncoding} [encoding]
   */
  update(data, encoding) {
    this.#unfinished().update(toBuffer(data, encoding));
    return this;
  }

  /** @param {BufferEncoding | "buffer"} [encoding] */
  digest(encoding) {
    const bytes = toBuffer(this.#unfinished().digest());
    this.#state = undefined;
    return encoding && encoding !== "buffer" ? bytes.toString(encoding) : bytes;
  }

  copy() {
    return new Hash(this.#unfinished().clone());
  }

  #unfinished() {
    if (this.#state === undefined) throw withCode("ERR_CRYPTO_HASH_FINALIZED", new Error("Digest already called"));
    return this.#state;
  }
}

export class Hmac extends Hash {}

/** @type {(name: string) => Hash} */
export const createHash = (name) => new Hash(algorithm(name).create());
/** @type {(name: string, key: Binary | SecretKeyObject) => Hmac} */
export const createHmac = (name, key) => new Hmac(hmac.create(algorithm(name), keyBytes(key)));
/** @type {(name: string, data: Binary, encoding?: BufferEncoding | "buffer") => string | Buffer} */
export const hash = (name, data, encoding = "hex") => createHash(name).update(data).digest(encoding);

/** @type {(password: Binary, salt: Binary, iterations: number, length: number, digest: string) => Buffer} */
export function pbkdf2Sync(password, salt, iterations, length, digest) {
  const [hash, passwordBytes, saltBytes] = [algorithm(digest), new Uint8Array(toBuffer(password)), new Uint8Array(toBuffer(salt))];
  if (![iterations, length].every((count) => count === count >>> 0)) {
    throw withCode("ERR_OUT_OF_RANGE", new RangeError("iterations and length must be unsigned 32-bit integers"));
  }
  // The usual iteration counts would take minutes in JavaScript.
  const id = HOST_HASHES.find((id) => ALGORITHMS[id] === hash);
  if (id) return toBuffer(callHost((host) => host.pbkdf2(id, passwordBytes, saltBytes, iterations, length)));
  return toBuffer(noblePbkdf2(hash, passwordBytes, saltBytes, { c: iterations, dkLen: length }));
}

/** @type {(digest: string, key: Binary | SecretKeyObject, salt: Binary, info: Binary, length: number) => ArrayBuffer} */
export const hkdfSync = (digest, key, salt, info, length) =>
  new Uint8Array(nobleHkdf(algorithm(digest), keyBytes(key), toBuffer(salt), toBuffer(info), length)).buffer;

/** @type {(password: Binary, salt: Binary, length: number, options?: import("node:crypto").ScryptOptions) => Buffer} */
export function scryptSync(password, salt, length, options = {}) {
  const { cost = 16384, blockSize = 8, parallelization = 1, N = cost, r = blockSize, p = parallelization } = options;
  return toBuffer(hostScrypt(toBuffer(password), toBuffer(salt), { N, r, p, dkLen: length }));
}

export const pbkdf2 = /* @__PURE__ */ withCallback(pbkdf2Sync);
export const hkdf = /* @__PURE__ */ withCallback(hkdfSync);
export const scrypt = /* @__PURE__ */ withCallback(scryptSync);

/** @type {(one: ArrayBufferView | ArrayBuffer, other: ArrayBufferView | ArrayBuffer) => boolean} */
export function timingSafeEqual(one, other) {
  if (typeof one === "string" || typeof other === "string") {
    throw withCode("ERR_INVALID_ARG_TYPE", new TypeError("timingSafeEqual compares buffers, not strings"));
  }
  const [left, right] = [toBuffer(one), toBuffer(other)];
  if (left.length !== right.length) {
    throw withCode("ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH", new RangeError("Input buffers must have the same byte length"));
  }
  return left.reduce((difference, byte, at) => difference | (byte ^ Number(right[at])), 0) === 0;
}
