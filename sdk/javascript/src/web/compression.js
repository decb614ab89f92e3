// `CompressionStream` and `DecompressionStream`.

import { Deflate, Inflate, Z_SYNC_FLUSH } from "pako";

import { TransformStream } from "./streams.js";
import { defineInterface, toEnum, viewOf } from "./webidl.js";

/** The `windowBits` with which zlib selects each format. */
const WINDOW_BITS = new Map([["deflate", 15], ["deflate-raw", -15], ["gzip", 31]]);

/** @param {unknown} format */
const optionsFor = (format) => ({ windowBits: WINDOW_BITS.get(toEnum("the format", format, [...WINDOW_BITS.keys()])) ?? 0 });

/**
 * Returns a decoder that accepts one chunk at a time, and `null` at the end of the input.
 *
 * @param {unknown} format
 * @param {(bytes: Uint8Array) => void} emit
 * @returns {(chunk: Uint8Array | null) => void}
 */
export function decompressor(format, emit) {
  const codec = new Inflate(optionsFor(format));
  codec.onData = (bytes) => emit(bytes.slice());
  return (chunk) => {
    if (chunk === null) {
      if (!codec.ended) throw new TypeError("the compressed data is incomplete");
    } else if (chunk.length > 0) {
      const hadEnded = codec.ended;
      if (!codec.push(chunk, Z_SYNC_FLUSH)) throw new TypeError(`the compressed data is not valid: ${codec.msg}`);
      if (hadEnded || Reflect.get(codec, "strm").avail_in > 0) throw new TypeError("the compressed data is followed by other data");
    }
  };
}

/** @type {typeof decompressor} */
function compressor(format, emit) {
  const codec = new Deflate(optionsFor(format));
  codec.onData = (bytes) => emit(bytes.slice());
  return (chunk) => void codec.push(chunk ?? new Uint8Array(), chunk === null);
}

/**
 * @param {string} name
 * @param {typeof decompressor} createCodec
 */
function codecStream(name, createCodec) {
  class CodecStream {
    #transform;

    /** @param {unknown} format */
    constructor(format) {
      /** @type {import("./streams.js").TransformStreamDefaultController<Uint8Array>} */
      let output;
      const push = createCodec(format, (bytes) => output.enqueue(bytes));
      this.#transform = new TransformStream({
        start: (controller) => void (output = controller),
        transform(chunk) {
          const bytes = viewOf(chunk);
          if (bytes === undefined) throw new TypeError("a chunk must be an ArrayBuffer or a view of one");
          push(bytes);
        },
        flush: () => push(null),
      });
    }

    get readable() {
      return this.#transform.readable;
    }

    get writable() {
      return this.#transform.writable;
    }
  }
  defineInterface(CodecStream, name);
  return CodecStream;
}

export const CompressionStream = /* @__PURE__ */ codecStream("CompressionStream", compressor);
export const DecompressionStream = /* @__PURE__ */ codecStream("DecompressionStream", decompressor);
