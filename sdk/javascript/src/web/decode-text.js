// The text of a body or a blob.

import { TextDecoder as FullDecoder } from "@exodus/bytes/encoding-lite.js";

import { decode } from "#engine";

/** @type {InstanceType<typeof FullDecoder> | undefined} */
let lossyDecoder;

/**
 * Decodes UTF-8. Invalid bytes become U+FFFD.
 *
 * @param {Uint8Array} bytes
 */
export function decodeLossy(bytes) {
  // `decode` is faster, but accepts only valid input.
  return decode(bytes) ?? (lossyDecoder ??= new FullDecoder("utf-8", { ignoreBOM: true })).decode(/** @type {Uint8Array<ArrayBuffer>} */ (bytes));
}

/**
 * The same without a leading byte order mark.
 *
 * @param {Uint8Array} bytes
 */
export const decodeText = (bytes) => withoutBom(decodeLossy(bytes));

/** @param {string} text */
export const withoutBom = (text) => (text[0] === "\ufeff" ? text.slice(1) : text);
