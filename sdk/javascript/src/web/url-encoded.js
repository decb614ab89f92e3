// The encoding `application/x-www-form-urlencoded`, for queries and forms.

import { encode } from "#engine";

import { decodeLossy } from "./decode-text.js";

const PERCENT = 0x25;
/** The value of each ASCII character as a hexadecimal digit, or NaN. */
const HEX_VALUES = Array.from({ length: 0x80 }, (_, code) => parseInt(String.fromCharCode(code), 16));

/**
 * @param {string} text Without lone surrogates.
 * @returns {[string, string][]}
 */
export function parseUrlEncoded(text) {
  const fields = text.replaceAll("+", " ").split("&");
  if (!text.includes("%")) return splitFields(fields, undefined);
  try {
    return splitFields(fields, decodeURIComponent);
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
    // An exception is expensive, so there is at most one for the whole text.
    return splitFields(fields, percentDecodeLossy);
  }
}

/**
 * @param {string[]} fields
 * @param {((text: string) => string) | undefined} percentDecode
 */
function splitFields(fields, percentDecode) {
  /** @type {[string, string][]} */
  const pairs = [];
  for (let index = 0, field; (field = fields[index]) !== undefined; index++) {
    if (field === "") continue;
    const equals = field.indexOf("=");
    const name = equals < 0 ? field : field.slice(0, equals);
    const value = equals < 0 ? "" : field.slice(equals + 1);
    pairs.push(percentDecode === undefined ? [name, value] : [percentDecode(name), percentDecode(value)]);
  }
  return pairs;
}

/**
 * Keeps a percent sign that starts no escape, and replaces invalid UTF-8.
 *
 * @param {string} text
 */
function percentDecodeLossy(text) {
  if (!text.includes("%")) return text;
  const bytes = encode(text);
  let length = 0;
  for (let index = 0, byte; (byte = bytes[index]) !== undefined; index++) {
    const escaped = byte === PERCENT ? hexValue(bytes[index + 1]) * 16 + hexValue(bytes[index + 2]) : NaN;
    if (escaped >= 0) index += 2;
    bytes[length++] = escaped >= 0 ? escaped : byte;
  }
  return decodeLossy(bytes.subarray(0, length));
}

const hexValue = (code = 0) => HEX_VALUES[code] ?? NaN;

/** @param {[string, string][]} pairs Without lone surrogates. */
export function serializeUrlEncoded(pairs) {
  const fields = [];
  for (let index = 0, pair; (pair = pairs[index]); index++) fields.push(`${encodeURIComponent(pair[0])}=${encodeURIComponent(pair[1])}`);
  return fields.join("&").replaceAll("%20", "+").replace(/[!'()~]/g, percentEncode);
}

/** @param {string} character */
const percentEncode = (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`;
