// Cloudflare's `IdentityTransformStream` and `FixedLengthStream`, which pass on only bytes.

import { encode } from "#engine";

import { sourceOf } from "../chunks.js";
import { BYTE_LENGTH, byteStream } from "../web/byte-stream.js";
import { TransformStream } from "../web/streams.js";
import { viewOf } from "../web/webidl.js";

/** @typedef {{ highWaterMark?: number | bigint }} Strategy The mark is in bytes. */

/** @param {unknown} chunk */
function copyOf(chunk) {
  const bytes = typeof chunk === "string" ? encode(chunk) : viewOf(chunk)?.slice();
  if (bytes !== undefined) return bytes;
  throw new TypeError("This TransformStream is being used as a byte stream, but received an object of non-ArrayBuffer/ArrayBufferView type on its writable side.");
}

/** @param {unknown} chunk */
const sizeOf = (chunk) => (typeof chunk === "string" ? chunk.length : (viewOf(chunk)?.length ?? 0));

/** @type {(stream: IdentityTransformStream, length: number) => void} */
let expectLength;

export class IdentityTransformStream extends TransformStream {
  #readable;
  /** @type {number | undefined} The number of bytes that have yet to be written, if the length is fixed. */
  #remaining;

  static {
    expectLength = (stream, length) => {
      stream.#remaining = length;
      Object.assign(stream.#readable, { [BYTE_LENGTH]: length });
    };
  }

  /** @param {Strategy} [strategy] */
  constructor(strategy) {
    const mark = strategy?.highWaterMark;
    super(
      { transform: (chunk, output) => this.#forward(copyOf(chunk), output), flush: () => this.#expectComplete() },
      mark === undefined ? undefined : { highWaterMark: Number(mark), size: sizeOf },
    );
    // Unlike the readable side of a standard transform, this one accepts BYOB readers.
    this.#readable = byteStream(sourceOf(super.readable));
  }

  /** @override */
  get readable() {
    return this.#readable;
  }

  /** @type {(bytes: Uint8Array, output: import("../web/streams.js").TransformStreamDefaultController<Uint8Array>) => void} */
  #forward(bytes, output) {
    if (this.#remaining !== undefined) {
      if (bytes.length > this.#remaining) throw new TypeError("Attempt to write too many bytes through a FixedLengthStream.");
      this.#remaining -= bytes.length;
    }
    if (bytes.length > 0) output.enqueue(bytes);
  }

  #expectComplete() {
    if (this.#remaining) throw new TypeError("FixedLengthStream did not see all expected bytes before close().");
  }
}

export class FixedLengthStream extends IdentityTransformStream {
  /**
   * @param {number | bigint} length
   * @param {Strategy} [strategy]
   */
  constructor(length, strategy) {
    const bytes = Math.trunc(Number(length));
    if (!Number.isSafeInteger(bytes) || bytes < 0) throw new TypeError("FixedLengthStream requires an integer expected length less than 2^53.");
    super(strategy);
    expectLength(this, bytes);
  }
}
