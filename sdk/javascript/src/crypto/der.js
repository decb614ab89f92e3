// The subset of DER that keys use, and their SubjectPublicKeyInfo (RFC 5280) and PKCS #8 (RFC 5958) containers.

import { concat, equal, trimInteger } from "./bytes.js";
import { dataError } from "./errors.js";

export const Tag = { INTEGER: 0x02, BIT_STRING: 0x03, OCTET_STRING: 0x04, NULL: 0x05, OID: 0x06, SEQUENCE: 0x30, FIELD_0: 0xa0, FIELD_1: 0xa1 };
/** The optional public key of PKCS #8 version 2. */
const PUBLIC_KEY_TAG = 0x81;

const malformed = () => dataError("the key is not valid DER in this format");

/** Reads consecutive values. */
export class DerReader {
  #rest;

  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    this.#rest = bytes;
  }

  /**
   * Returns a reader for the members of the sequence that `bytes` consists of.
   *
   * @param {Uint8Array} bytes
   */
  static sequence(bytes) {
    return new DerReader(DerReader.only(Tag.SEQUENCE, bytes));
  }

  /**
   * Returns the contents of the one value that `bytes` consists of.
   *
   * @param {number} tag
   * @param {Uint8Array} bytes
   */
  static only(tag, bytes) {
    const reader = new DerReader(bytes);
    const contents = reader.read(tag);
    reader.end();
    return contents;
  }

  /**
   * Returns the contents of the next value, if it has this tag.
   *
   * @param {number} tag
   */
  optional(tag) {
    const bytes = this.#rest;
    if (bytes[0] !== tag) return undefined;
    const first = bytes[1] ?? 0x80;
    const start = first < 0x80 ? 2 : 2 + (first - 0x80);
    const length = first < 0x80 ? first : bytes.subarray(2, start).reduce((sum, byte) => sum * 256 + byte, 0);
    if (first === 0x80 || start + length > bytes.length) throw malformed();
    this.#rest = bytes.subarray(start + length);
    return bytes.subarray(start, start + length);
  }

  /** @param {number} tag */
  read(tag) {
    const contents = this.optional(tag);
    if (contents === undefined) throw malformed();
    return contents;
  }

  /** Reads a non-negative integer, and returns its big-endian bytes. */
  integer() {
    const contents = this.read(Tag.INTEGER);
    if ((contents[0] ?? 0x80) >= 0x80) throw malformed();
    return trimInteger(contents);
  }

  /**
   * Reads a version number, which must be among those given.
   *
   * @param {number[]} supported
   */
  version(...supported) {
    const version = this.integer();
    if (!supported.some((number) => equal(version, Uint8Array.of(number)))) throw dataError("the key's encoding has an unsupported version");
  }

  /** Reads a bit string of whole bytes. */
  bitString() {
    const contents = this.read(Tag.BIT_STRING);
    if (contents[0] !== 0) throw malformed();
    return contents.subarray(1);
  }

  end() {
    if (this.#rest.length > 0) throw malformed();
  }
}

/**
 * @param {number} tag
 * @param {ArrayLike<number>[]} parts
 */
export function encode(tag, ...parts) {
  const contents = concat(...parts);
  const digits = [];
  for (let rest = contents.length; rest > 0; rest >>>= 8) digits.unshift(rest & 0xff);
  return concat([tag], contents.length < 0x80 ? [contents.length] : [0x80 + digits.length, ...digits], contents);
}

/** @param {Uint8Array} bytes A non-negative big-endian integer. */
export function encodeInteger(bytes) {
  const digits = trimInteger(bytes);
  return encode(Tag.INTEGER, (digits[0] ?? 0) >= 0x80 ? [0] : [], digits);
}

/**
 * @param {DerReader} reader
 * @param {Uint8Array} identifier
 */
function expectIdentifier(reader, identifier) {
  if (!equal(reader.read(Tag.SEQUENCE), identifier)) throw dataError("the key is for another algorithm or curve");
}

/**
 * Returns the key in a container: the public key of `spki`, or the private key of `pkcs8`.
 *
 * @param {{ format: string, bytes: Uint8Array }} container
 * @param {Uint8Array} identifier The expected contents of its `AlgorithmIdentifier`.
 */
export function openContainer({ format, bytes }, identifier) {
  const reader = DerReader.sequence(bytes);
  if (format === "pkcs8") reader.version(0, 1);
  expectIdentifier(reader, identifier);
  const key = format === "pkcs8" ? reader.read(Tag.OCTET_STRING) : reader.bitString();
  if (format === "pkcs8") for (const ignored of [Tag.FIELD_0, PUBLIC_KEY_TAG]) reader.optional(ignored);
  reader.end();
  return key;
}

/**
 * The inverse of `openContainer`.
 *
 * @param {string} format
 * @param {Uint8Array} identifier
 * @param {Uint8Array} key
 */
export function encodeContainer(format, identifier, key) {
  const algorithm = encode(Tag.SEQUENCE, identifier);
  if (format === "spki") return encode(Tag.SEQUENCE, algorithm, encode(Tag.BIT_STRING, [0], key));
  return encode(Tag.SEQUENCE, encode(Tag.INTEGER, [0]), algorithm, encode(Tag.OCTET_STRING, key));
}
