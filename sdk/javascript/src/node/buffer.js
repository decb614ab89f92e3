// `node:buffer`: the `buffer` package, with the `base64url` encoding, and faster UTF-8, Base64 and hex.

/// <reference lib="esnext.typedarrays" />
/// <reference path="./polyfills.d.ts" />

import polyfill from "buffer/index.js";

import { decode, encode } from "#engine";

export const Buffer = /** @type {BufferConstructor} */ (/** @type {unknown} */ (polyfill.Buffer));

/** The polyfill's limit on the length of a buffer, in bytes. */
export const kMaxLength = 2 ** 31 - 1;
/** QuickJS's limit on the length of a string, in UTF-16 code units. */
export const kStringMaxLength = 2 ** 30 - 1;
export const constants = { MAX_LENGTH: kMaxLength, MAX_STRING_LENGTH: kStringMaxLength };

/** @param {unknown} encoding */
const isBase64Url = (encoding) => typeof encoding === "string" && encoding.toLowerCase() === "base64url";
/** @param {unknown} encoding */
const isUtf8Name = (encoding) => encoding === undefined || encoding === "utf8" || encoding === "utf-8";
/**
 * The polyfill's Base64 decoder accepts both alphabets.
 *
 * @param {unknown} encoding
 */
const forDecoding = (encoding) => (isBase64Url(encoding) ? "base64" : encoding);

/**
 * Returns undefined for other encodings, and for malformed input, which Node.js and the polyfill decode leniently.
 *
 * @param {unknown} text
 * @param {unknown} encoding
 */
function decodeNatively(text, encoding) {
  if (typeof text !== "string") return undefined;
  try {
    if (encoding === "hex") return Uint8Array.fromHex(text);
    if (forDecoding(encoding) !== "base64") return undefined;
    return Uint8Array.fromBase64(text, { alphabet: text.includes("-") || text.includes("_") ? "base64url" : "base64" });
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/** @type {Map<unknown, (bytes: Uint8Array) => string>} */
const NATIVE_ENCODERS = new Map([
  ["base64", (bytes) => bytes.toBase64()],
  ["base64url", (bytes) => bytes.toBase64({ alphabet: "base64url", omitPadding: true })],
  ["hex", (bytes) => bytes.toHex()],
]);

/**
 * Converts a string without the polyfill's slow loops. Returns undefined for other values and encodings.
 *
 * @param {unknown} value
 * @param {unknown} encoding
 */
const bytesOfText = (value, encoding) => (typeof value === "string" && isUtf8Name(encoding) ? encode(value) : decodeNatively(value, encoding));

const { from, byteLength, isEncoding } = Buffer;
const { toString, write } = Buffer.prototype;

Object.assign(Buffer, {
  /** @type {(value: unknown, encoding?: unknown, length?: number) => Buffer} */
  from(value, encoding, length) {
    const bytes = bytesOfText(value, encoding);
    if (bytes !== undefined) return Object.setPrototypeOf(bytes, Buffer.prototype);
    return Reflect.apply(from, Buffer, [value, forDecoding(encoding), length]);
  },
  /** @type {(value: unknown, encoding?: unknown) => number} */
  byteLength: (value, encoding) => bytesOfText(value, encoding)?.length ?? Reflect.apply(byteLength, Buffer, [value, forDecoding(encoding)]),
  /** @type {(encoding: string) => boolean} */
  isEncoding: (encoding) => isBase64Url(encoding) || isEncoding(encoding),
});

Object.assign(Buffer.prototype, {
  /** @type {(this: Buffer, encoding?: string, start?: number, end?: number) => string} */
  toString(encoding, start, end) {
    const encoder = NATIVE_ENCODERS.get(encoding);
    if (encoder) return encoder(bytesOf(this).subarray(Math.max(start ?? 0, 0), Math.max(end ?? this.length, 0)));
    if (isBase64Url(encoding)) {
      return toString.call(this, "base64", start, end).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
    }
    const text = isUtf8Name(encoding) && start === undefined && end === undefined ? decode(bytesOf(this)) : undefined;
    return text ?? toString.call(this, encoding, start, end);
  },
  /** @type {(this: Buffer, text: string, ...options: unknown[]) => number} */
  write(text, ...options) {
    return write.call(this, text, ...options.map(forDecoding));
  },
});

/**
 * Returns a view of the same memory.
 *
 * @param {ArrayBufferView | ArrayBufferLike} data
 */
function bytesOf(data) {
  return ArrayBuffer.isView(data) ? new Uint8Array(data.buffer, data.byteOffset, data.byteLength) : new Uint8Array(data);
}

/** @param {ArrayBufferView | ArrayBufferLike} data */
export const isUtf8 = (data) => decode(bytesOf(data)) !== undefined;
/** @param {ArrayBufferView | ArrayBufferLike} data */
export const isAscii = (data) => bytesOf(data).every((byte) => byte < 0x80);
export const SlowBuffer = Buffer.allocUnsafeSlow;
