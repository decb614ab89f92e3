// `node:buffer`: the `buffer` package, with the `base64url` encoding and faster UTF-8.

/// <reference path="./polyfills.d.ts" />

import polyfill from "buffer/index.js";

import { decode, encode } from "../utf8.js";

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

const { from, byteLength, isEncoding } = Buffer;
const { toString, write } = Buffer.prototype;

Object.assign(Buffer, {
  /** @type {(value: unknown, encoding?: unknown, length?: number) => Buffer} */
  from(value, encoding, length) {
    if (typeof value === "string" && isUtf8Name(encoding)) return Object.setPrototypeOf(encode(value), Buffer.prototype);
    return Reflect.apply(from, Buffer, [value, forDecoding(encoding), length]);
  },
  /** @type {(value: unknown, encoding?: unknown) => number} */
  byteLength: (value, encoding) => Reflect.apply(byteLength, Buffer, [value, forDecoding(encoding)]),
  /** @type {(encoding: string) => boolean} */
  isEncoding: (encoding) => isBase64Url(encoding) || isEncoding(encoding),
});

Object.assign(Buffer.prototype, {
  /** @type {(this: Buffer, encoding?: string, start?: number, end?: number) => string} */
  toString(encoding, start, end) {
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
