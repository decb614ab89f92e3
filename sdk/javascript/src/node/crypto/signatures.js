// The signatures of `node:crypto`: RSA, ECDSA and Ed25519. The node computes them.

/** @import { Key, Operations } from "../../crypto/types.js" */
/** @import { Binary } from "../binary.js" */

import { concat } from "../../crypto/bytes.js";
import { DerReader, Tag, encode, encodeInteger } from "../../crypto/der.js";
import { toHash } from "../../crypto/hash.js";
import { RSA_PSS } from "../../crypto/rsa.js";
import { toBuffer } from "../binary.js";
import { Buffer } from "../buffer.js";
import { withOptionalCallback } from "../callbacks.js";
import { createPrivateKey, createPublicKey, keyOf } from "./keys.js";

/** @typedef {{ padding?: number, saltLength?: number, dsaEncoding?: string }} Options */

const RSA_PKCS1_PSS_PADDING = 6;
const RSA_PSS_SALTLEN_DIGEST = -1;

/**
 * Translates Node.js's arguments to those of Web Crypto.
 *
 * @param {string | null | undefined} name of the hash
 * @param {Key} key
 * @param {Options} options
 */
function scheme(name, key, { padding, saltLength, dsaEncoding }) {
  const hash = toHash((name ?? "sha256").replace(/^(rsa-)?sha-?/i, "SHA-"));
  const isPss = key.details.modulusLength !== undefined && padding === RSA_PKCS1_PSS_PADDING;
  if (saltLength === RSA_PSS_SALTLEN_DIGEST) saltLength = hash.id === "sha1" ? 20 : Number(hash.jwkSuffix) / 8;
  const curveBits = Number(key.details.namedCurve?.slice("P-".length));
  return {
    algorithm: /** @type {Operations} */ (isPss ? RSA_PSS : key.algorithm),
    parameters: { hash: hash.name, saltLength },
    key: { ...key, details: { ...key.details, hash } },
    /** The size of `r` and `s`, if the signature is their DER sequence. Otherwise 0. */
    derIntegerBytes: curveBits && dsaEncoding !== "ieee-p1363" ? Math.ceil(curveBits / 8) : 0,
  };
}

/** @type {(name: string | null | undefined, data: Binary, input: Options) => Buffer} */
function signSync(name, data, input) {
  const { algorithm, parameters, key, derIntegerBytes: size } = scheme(name, keyOf(createPrivateKey(input)), input);
  const signature = algorithm.sign(parameters)(key, new Uint8Array(toBuffer(data)));
  return toBuffer(size ? encode(Tag.SEQUENCE, encodeInteger(signature.subarray(0, size)), encodeInteger(signature.subarray(size))) : signature);
}

/**
 * Converts an ECDSA signature from DER. Returns undefined if it is malformed.
 *
 * @type {(der: Uint8Array, size: number) => Uint8Array | undefined}
 */
function fromDer(der, size) {
  try {
    const reader = DerReader.sequence(der);
    const integers = [reader.integer(), reader.integer()];
    reader.end();
    return concat(...integers.flatMap((integer) => [new Uint8Array(size - integer.length), integer]));
  } catch {
    return undefined;
  }
}

/** @type {(name: string | null | undefined, data: Binary, input: Options, signature: Binary) => boolean} */
function verifySync(name, data, input, signature) {
  const { algorithm, parameters, key, derIntegerBytes: size } = scheme(name, keyOf(createPublicKey(input)), input);
  const given = new Uint8Array(toBuffer(signature));
  const bytes = size ? fromDer(given, size) : given;
  return bytes !== undefined && algorithm.verify(parameters)(key, new Uint8Array(toBuffer(data)), bytes);
}

export const sign = /* @__PURE__ */ withOptionalCallback(signSync);
export const verify = /* @__PURE__ */ withOptionalCallback(verifySync);

/** Collects a message, and then signs or verifies it. */
class Message {
  #hash;
  /** @type {Buffer[]} */
  #parts = [];

  /** @param {string} hash */
  constructor(hash) {
    this.#hash = hash;
  }

  /** @type {(data: Binary, encoding?: BufferEncoding) => Message} */
  update(data, encoding) {
    this.#parts.push(Buffer.from(toBuffer(data, encoding)));
    return this;
  }

  /** @type {(data: Binary, encoding?: BufferEncoding) => boolean} */
  write(data, encoding) {
    return Boolean(this.update(data, encoding));
  }

  /** @type {(data?: Binary, encoding?: BufferEncoding) => Message} */
  end(data = "", encoding) {
    return this.update(data, encoding);
  }

  /** @type {(key: Options, encoding?: BufferEncoding) => string | Buffer} */
  sign(key, encoding) {
    const signature = signSync(this.#hash, Buffer.concat(this.#parts), key);
    return encoding ? signature.toString(encoding) : signature;
  }

  /** @type {(key: Options, signature: Binary, encoding?: BufferEncoding) => boolean} */
  verify(key, signature, encoding) {
    return verifySync(this.#hash, Buffer.concat(this.#parts), key, toBuffer(signature, encoding));
  }
}

/** @param {string} hash */
export const createSign = (hash) => new Message(hash);
export { createSign as createVerify };
