// The headers and bodies of wasi:http 0.3, in both directions.

/// <reference path="./wasi.d.ts" />

import { Fields } from "wasi:http/types@0.3.0";

import { createChannel, decode, encode } from "#engine";

/** @import { ErrorCode, HostPromise, Outcome, Reader, Writer } from "#engine" */
/** @typedef {import("./call.js").Call} Call */

/** Maximum bytes per write. The engine copies them, so this bounds the extra memory for a large body. */
const WRITE_BYTES_MAX = 1024 * 1024;

/** @type {Outcome} */
const INCOMPLETE = { tag: "err", val: { tag: "internal-error", val: "the body was not completed" } };

/**
 * Returns the headers of a request or response, with names in lower case. A value that is not UTF-8 is read as Latin-1.
 *
 * @param {{ getHeaders(): Fields }} message
 * @returns {[string, string][]}
 */
export function pairsOf(message) {
  const fields = message.getHeaders();
  const pairs = fields.copyAll();
  fields[Symbol.dispose]?.();
  return pairs.map(([name, value]) => [name.toLowerCase(), decode(value) ?? String.fromCharCode(...value)]);
}

/** @param {Iterable<[string, unknown]>} headers */
export function fieldsOf(headers) {
  const fields = new Fields();
  for (const [name, value] of headers) {
    try {
      fields.append(name, encode(String(value)));
    } catch (cause) {
      const tag = /** @type {{ payload?: ErrorCode }} */ (cause)?.payload?.tag;
      throw tag === undefined ? cause : new TypeError(`the header ${name} was rejected: ${tag}`, { cause });
    }
  }
  return fields;
}

/** The body of a request or response from the host. Whatever is unread when the call ends is discarded. */
export class IncomingBody {
  #call;
  #message;
  #consume;
  #errorOf;
  #release;
  #remaining;
  /** @type {[Reader<Uint8Array>, Reader<Outcome>] | undefined} */
  #parts;
  /** @type {HostPromise<unknown> | undefined} The last read of either part. */
  #reading;
  #isClosed = false;
  /** @type {{ reason: unknown } | undefined} */
  #failure;

  /**
   * @param {Call} call
   * @param {Partial<Disposable>} message
   * @param {(outcome: Reader<Outcome>) => [Reader<Uint8Array>, Reader<Outcome>]} consume Calls `consumeBody` on the message.
   * @param {(code: ErrorCode) => Error} errorOf Creates the error for a body that breaks off.
   * @param {number} [length] The length at which the body is known to be complete, which saves reading the trailers.
   */
  constructor(call, message, consume, errorOf, length = NaN) {
    this.#remaining = length;
    this.#call = call;
    this.#message = message;
    this.#consume = consume;
    this.#errorOf = errorOf;
    this.#release = call.defer(() => this.abort(new TypeError("the body was discarded when the call that received it ended")));
  }

  /** The number of unread bytes, or NaN if that is unknown. */
  get remainingBytes() {
    return this.#remaining;
  }

  /** @returns {Promise<Uint8Array | null>} */
  async read() {
    if (!this.#isClosed) {
      const [stream, trailers] = (this.#parts ??= this.#open());
      const chunk = await this.#call.wait((this.#reading = stream.read()));
      if (chunk !== null && !this.#isClosed) {
        this.#remaining -= chunk.length;
        return chunk;
      }
      if (this.#remaining !== 0 && !this.#isClosed) await this.#readTrailers(trailers);
      this.cancel();
    }
    if (this.#failure) throw this.#failure.reason;
    return null;
  }

  #open() {
    const [reader, writer] = createChannel("future<result<_, error-code>>");
    const parts = this.#consume(reader);
    this.#call.wait(writeOnce(writer, { tag: "ok" }));
    return parts;
  }

  /**
   * A body that breaks off just ends. The trailers have the reason.
   *
   * @param {Reader<Outcome>} trailers
   */
  async #readTrailers(trailers) {
    const end = (await this.#call.wait((this.#reading = trailers.read()))) ?? INCOMPLETE;
    if (end.tag === "err") this.abort(this.#errorOf(end.val));
    else end.val?.[Symbol.dispose]?.();
  }

  /** @param {unknown} reason The error for pending and later reads. */
  abort(reason) {
    if (!this.#isClosed) this.#failure = { reason };
    this.cancel();
  }

  cancel() {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#release();
    if (this.#parts === undefined) return this.#message[Symbol.dispose]?.();
    this.#reading?.cancel?.();
    for (const part of this.#parts) part[Symbol.dispose]();
  }
}

/** The body of a request or response to the host. If the call ends first, the host sees that it is incomplete. */
export class OutgoingBody {
  #call;
  #content;
  #stream;
  #trailers = createChannel("future<result<option<fields>, error-code>>");
  /** @type {HostPromise<number> | undefined} */
  #writing;
  #isFinished = false;

  /**
   * @param {Call} call
   * @param {import("./chunks.js").Content} content
   */
  constructor(call, content) {
    this.#call = call;
    this.#content = content;
    this.#stream = content instanceof Uint8Array && content.length === 0 ? undefined : createChannel("stream<u8>");
  }

  /** The arguments `contents` and `trailers` of a new message. */
  get parts() {
    return [this.#stream?.[0] ?? null, this.#trailers[0]];
  }

  /** Writes the content as the host accepts it. Rejects if the content fails. */
  async write() {
    const content = this.#content;
    const release = this.#call.defer(() => this.abort());
    try {
      if (content instanceof Uint8Array) await this.#writeChunk(content);
      else await this.#writeSource(content);
      this.#finish({ tag: "ok", val: null });
    } finally {
      release();
      this.abort();
    }
  }

  /** @param {import("./chunks.js").ChunkSource} source */
  async #writeSource(source) {
    for (let chunk; (chunk = await source.read()) !== null; ) {
      if (!(await this.#writeChunk(chunk))) return void source.cancel();
    }
  }

  /**
   * Returns false if the host has stopped reading.
   *
   * @param {Uint8Array} chunk
   */
  async #writeChunk(chunk) {
    for (let offset = 0; this.#stream && offset < chunk.length; ) {
      if (this.#isFinished) return false;
      this.#writing = this.#stream[1].write(chunk.subarray(offset, offset + WRITE_BYTES_MAX));
      const written = await this.#call.wait(this.#writing);
      if (written === 0) return false;
      offset += written;
    }
    return true;
  }

  abort() {
    this.#finish(INCOMPLETE);
  }

  /** @param {Outcome} result */
  #finish(result) {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#writing?.cancel?.();
    this.#stream?.[1][Symbol.dispose]();
    this.#call.wait(writeOnce(this.#trailers[1], result));
  }
}

/** @type {(future: Writer<Outcome>, value: Outcome) => Promise<void>} */
const writeOnce = (future, value) => future.write(value).then(() => future[Symbol.dispose]());
