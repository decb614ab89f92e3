// Converts the arguments that Node.js accepts as binary data.

import { Buffer } from "./buffer.js";
import { withCode } from "./errors.js";

/** @typedef {string | ArrayBufferView | ArrayBufferLike} Binary */

/**
 * Encodes a string, or returns a view of the same memory.
 *
 * @param {Binary} data
 * @param {BufferEncoding} [encoding]
 * @returns {Buffer}
 */
export function toBuffer(data, encoding) {
  if (typeof data === "string") return Buffer.from(data, encoding);
  if (ArrayBuffer.isView(data)) return Buffer.from(data.buffer, data.byteOffset, data.byteLength);
  if (data instanceof ArrayBuffer) return Buffer.from(data);
  throw withCode("ERR_INVALID_ARG_TYPE", new TypeError("expected a string, an ArrayBuffer, a Buffer, a typed array or a DataView"));
}
