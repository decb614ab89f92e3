// `node:zlib`: gzip and deflate, from `pako`, which is a port of zlib.

import { Deflate, Inflate, Z_FINISH, Z_NO_FLUSH, Z_SYNC_FLUSH } from "pako";

import { toBuffer } from "./binary.js";
import { Buffer } from "./buffer.js";
import { withCallback } from "./callbacks.js";
import { withCode } from "./errors.js";
import Stream from "./stream.js";

/** @typedef {import("node:zlib").ZlibOptions} Options */
/** @typedef {{ Engine: typeof Deflate | typeof Inflate, windowBits: (bits: number) => number }} Format */

/** zlib's error codes, from -1 downwards. */
const ERROR_CODES = ["Z_ERRNO", "Z_STREAM_ERROR", "Z_DATA_ERROR", "Z_MEM_ERROR", "Z_BUF_ERROR"];

/** One compression or decompression in progress. */
class Codec {
  #engine;

  /**
   * @param {Format} format
   * @param {Options} options
   * @param {(chunk: Buffer) => void} emit
   */
  constructor({ Engine, windowBits }, options, emit) {
    const { level = -1, memLevel = 8, strategy = 0, dictionary } = options;
    const settings = { level, memLevel, strategy, windowBits: windowBits(options.windowBits ?? 15) };
    this.#engine = new Engine(/** @type {object} */ (dictionary ? { ...settings, dictionary: toBuffer(dictionary) } : settings));
    this.#engine.onData = (chunk) => emit(toBuffer(chunk));
  }

  /**
   * @param {Uint8Array} bytes
   * @param {import("pako").Z_FlushMode} flush
   */
  push(bytes, flush) {
    this.#engine.push(bytes, flush);
    const { err, msg } = this.#engine;
    if (err !== 0) throw withCode(ERROR_CODES[-err - 1] ?? "Z_NEED_DICT", new Error(msg));
  }
}

/** @param {Format} format */
function oneShot(format) {
  return (/** @type {import("./binary.js").Binary} */ data, /** @type {Options} */ options = {}) => {
    /** @type {Buffer[]} */
    const chunks = [];
    let length = 0;
    const codec = new Codec(format, options, (chunk) => {
      length += chunk.length;
      if (length > (options.maxOutputLength ?? Infinity)) {
        throw withCode("ERR_BUFFER_TOO_LARGE", new RangeError(`Cannot create a Buffer larger than ${options.maxOutputLength} bytes`));
      }
      chunks.push(chunk);
    });
    codec.push(toBuffer(data), Z_FINISH);
    return Buffer.concat(chunks);
  };
}

/** Written to a stream to flush it in order with the data before it. */
const FLUSH = Buffer.alloc(0);

class ZlibStream extends Stream.Transform {
  #codec;
  #flush;

  /**
   * @param {Format} format
   * @param {Options} [options]
   */
  constructor(format, options = {}) {
    super();
    this.#codec = new Codec(format, options, (chunk) => this.push(chunk));
    // A decompressor emits its output at once. A compressor collects input, unless it is told to flush.
    this.#flush = format.Engine === Inflate || options.flush ? Z_SYNC_FLUSH : Z_NO_FLUSH;
  }

  /** @type {Stream.Transform["_transform"]} */
  _transform(chunk, _, callback) {
    this.#push(chunk, chunk === FLUSH ? Z_SYNC_FLUSH : this.#flush, callback);
  }

  /** @type {Stream.Transform["_flush"]} */
  _flush(callback) {
    this.#push(FLUSH, Z_FINISH, callback);
  }

  /** @param {unknown[]} args An optional flush mode, which is ignored, and an optional callback. */
  flush(...args) {
    this.write(FLUSH, /** @type {() => void} */ (args.find((arg) => typeof arg === "function")));
  }

  close() {
    this.destroy();
  }

  /**
   * @param {Uint8Array} bytes
   * @param {import("pako").Z_FlushMode} flush
   * @param {(error?: Error) => void} callback
   */
  #push(bytes, flush, callback) {
    try {
      this.#codec.push(bytes, flush);
    } catch (error) {
      return callback(/** @type {Error} */ (error));
    }
    callback();
  }
}

/**
 * Returns the three forms of a format: synchronous, with a callback, and as a stream.
 *
 * @param {Format["Engine"]} Engine
 * @param {Format["windowBits"]} windowBits zlib selects the container by the range of this parameter.
 */
function forms(Engine, windowBits) {
  const format = { Engine, windowBits };
  const sync = oneShot(format);
  return /** @type {const} */ ([sync, withCallback(sync), (/** @type {Options} */ options) => new ZlibStream(format, options)]);
}

export const [deflateSync, deflate, createDeflate] = forms(Deflate, (bits) => bits);
export const [inflateSync, inflate, createInflate] = forms(Inflate, (bits) => bits);
export const [deflateRawSync, deflateRaw, createDeflateRaw] = forms(Deflate, (bits) => -bits);
export const [inflateRawSync, inflateRaw, createInflateRaw] = forms(Inflate, (bits) => -bits);
export const [gzipSync, gzip, createGzip] = forms(Deflate, (bits) => bits + 16);
export const [gunzipSync, gunzip, createGunzip] = forms(Inflate, (bits) => bits + 16);
export const [unzipSync, unzip, createUnzip] = forms(Inflate, (bits) => bits + 32);
