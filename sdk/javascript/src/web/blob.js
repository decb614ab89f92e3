// `Blob` and `File`, held in memory.

import { encode } from "#engine";

import { concatenated } from "../chunks.js";
import { byteStream } from "./byte-stream.js";
import { decodeText } from "./decode-text.js";
import { CLONE, defineInterface, expectArguments, isObject, toDictionary, toEnum, toUsvString, viewOf } from "./webidl.js";

/** @typedef {{ endings?: unknown, type?: unknown, lastModified?: unknown }} BlobOptions */

/**
 * Returns the bytes of a blob without copying them.
 *
 * @type {(blob: Blob) => Uint8Array}
 */
export let bytesOfBlob;

/**
 * Creates a file that shares its bytes with a multipart body, so that an upload is in memory once.
 *
 * @type {(content: string | Uint8Array, name: string, type: string) => File}
 */
export let fileOfPart;

/**
 * Creates the blob of a body. Unlike the constructor, this does not convert the type to lower case.
 *
 * @type {(content: string | Uint8Array, type: string) => Blob}
 */
export let blobOfBody;

export class Blob {
  /** @type {Uint8Array} */
  #bytes;
  #type;

  static {
    bytesOfBlob = (blob) => blob.#bytes;
    fileOfPart = (content, name, type) => {
      const file = new File([], name, { type });
      file.#bytes = typeof content === "string" ? encode(content) : content;
      return file;
    };
    blobOfBody = (content, type) => {
      const blob = new Blob([content]);
      blob.#type = type;
      return blob;
    };
  }

  /**
   * @param {Iterable<unknown>} [parts]
   * @param {BlobOptions} [options]
   */
  constructor(parts = [], options = undefined) {
    if (!isObject(parts)) throw new TypeError("the parts of a Blob must be an array or another iterable object");
    const converted = [];
    for (const part of parts) converted.push(part instanceof Blob ? part.#bytes : (viewOf(part) ?? `${part}`));
    const { endings = "transparent" } = toDictionary(options);
    const isNative = toEnum("endings", endings, ["transparent", "native"]) === "native";
    const { type = "" } = toDictionary(options);
    const text = `${type}`;
    this.#type = /[^ -~]/.test(text) ? "" : text.toLowerCase();
    this.#bytes = concatenated(converted.map((part) => (typeof part !== "string" ? part : encode(isNative ? part.replace(/\r\n?/g, "\n") : part))));
  }

  get size() {
    return this.#bytes.length;
  }

  get type() {
    return this.#type;
  }

  /** @param {unknown} [type] */
  slice(start = 0, end = this.size, type = "") {
    const blob = new Blob([], { type });
    blob.#bytes = this.#bytes.subarray(roundedToEven(start), roundedToEven(end));
    return blob;
  }

  stream() {
    return byteStream(this.#bytes);
  }

  async text() {
    return decodeText(this.#bytes);
  }

  async arrayBuffer() {
    return this.#bytes.slice().buffer;
  }

  async bytes() {
    return this.#bytes.slice();
  }

  [CLONE]() {
    return this.slice(0, this.size, this.#type);
  }
}

export class File extends Blob {
  #name;
  #lastModified;

  /**
   * @param {Iterable<unknown>} parts
   * @param {string} name
   * @param {BlobOptions} [options]
   */
  constructor(parts, name, options = undefined) {
    expectArguments(arguments.length, 2);
    super(parts, options);
    const { lastModified = Date.now() } = toDictionary(options);
    this.#name = toUsvString(name);
    this.#lastModified = Math.trunc(Number(lastModified)) || 0;
  }

  get name() {
    return this.#name;
  }

  get lastModified() {
    return this.#lastModified;
  }

  /** @override */
  [CLONE]() {
    return new File([this], this.#name, { type: this.type, lastModified: this.#lastModified });
  }
}

/** @param {number} value */
const roundedToEven = (value) => (Math.abs(value % 1) === 0.5 ? 2 * Math.round(value / 2) : Math.round(value));

defineInterface(Blob, "Blob");
defineInterface(File, "File");
