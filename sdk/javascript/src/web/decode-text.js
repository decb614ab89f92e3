// The text of a body or a blob.

import { decode } from "../utf8.js";
import { TextDecoder } from "./text.js";

/**
 * Decodes UTF-8 without a leading byte order mark. Invalid bytes become U+FFFD.
 *
 * @param {Uint8Array} bytes
 */
export function decodeText(bytes) {
  // `decode` is faster, but accepts only valid input.
  return decode(bytes)?.replace(/^\ufeff/, "") ?? new TextDecoder().decode(/** @type {Uint8Array<ArrayBuffer>} */ (bytes));
}
