// The headers and bodies of wasi:http 0.3, in both directions.

/// <reference path="./engine.d.ts" />
/* global wit */

import { Fields } from "wasi:http/types@0.3.0";

import { decode, encode } from "./utf8.js";

/** @typedef {import("./call.js").Call} Call */

/** Maximum bytes per write. The engine copies them, so this bounds the extra memory for a large body. */
const WRITE_BYTES_MAX = 1024 * 1024;

/** @type {WitResult} */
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
      const tag = /** @type {{ payload?: WitErrorCode }} */ (cause)?.payload?.tag;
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
  /** @type {[WitStreamReader, WitFutureReader] | undefined} */
  #parts;
  /** @type {Promise<WitResult> | undefined} */
  #trailers;
  #isClosed = false;
  /** @type {{ reason: unknown } | undefined} */
  #failure;

  /**
   * @param {Call} call
   * @param {Partial<Disposable>} message
   * @param {(outcome: WitFutureReader) => [WitStreamReader, WitFutureReader]} consume Calls `consumeBody` on the message.
   * @param {(code: WitErrorCode) => Error} errorOf Creates the error for a body that breaks off.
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

  /** @returns {Promise<Uint8Array | null>} */
  async read() {
    while (!this.#isClosed) {
      const [stream, trailers] = (this.#parts ??= this.#open());
      const { done, value } = await this.#call.wait(stream.next());
      if (this.#isClosed) break;
      if (!done && value.length > 0) {
        this.#remaining -= value.length;
        // The engine's chunk keeps its whole read buffer of 64 KiB alive.
        return value.slice();
      }
      if (done && this.#remaining === 0) this.cancel();
      else if (done) await this.#readTrailers(trailers);
    }
    if (this.#failure) throw this.#failure.reason;
    return null;
  }

  #open() {
    const { readable, writable } = wit.Future(wit.Future.RESULT_VOID_ERROR_CODE);
    const parts = this.#consume(readable);
    this.#call.wait(writable.write({ tag: "ok" }).then(() => writable.drop()));
    return parts;
  }

  /**
   * A body that breaks off just ends. The trailers have the reason.
   *
   * @param {WitFutureReader} trailers
   */
  async #readTrailers(trailers) {
    this.#trailers = trailers.read().catch(() => INCOMPLETE);
    const end = await this.#call.wait(this.#trailers);
    this.#trailers = undefined;
    if (end.tag === "err") return this.abort(this.#errorOf(end.val));
    end.val?.[Symbol.dispose]?.();
    this.cancel();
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
    const [stream, trailers] = this.#parts;
    if (this.#trailers) tryToCancel(() => trailers.cancelRead());
    this.#call.wait((this.#trailers ?? stream.return()).then(() => trailers.drop()));
  }
}

/** The body of a request or response to the host. If the call ends first, the host sees that it is incomplete. */
export class OutgoingBody {
  #call;
  #content;
  #stream;
  #trailers = wit.Future(wit.Future.RESULT_OPTION_OTHER_ERROR_CODE);
  /** @type {Promise<number> | undefined} */
  #writing;
  #isFinished = false;

  /**
   * @param {Call} call
   * @param {import("./chunks.js").Content} content
   */
  constructor(call, content) {
    this.#call = call;
    this.#content = content;
    this.#stream = content instanceof Uint8Array && content.length === 0 ? undefined : wit.Stream(wit.Stream.U8);
  }

  /** The arguments `contents` and `trailers` of a new message. */
  get parts() {
    return [this.#stream?.readable ?? null, this.#trailers.readable];
  }

  /**
   * Writes the content as the host accepts it. Rejects if the content fails.
   *
   * @param {Promise<unknown>[]} [tasks] The body ends only after these, including any that are added meanwhile.
   */
  async write(tasks = []) {
    const content = this.#content;
    const release = this.#call.defer(() => this.abort());
    try {
      if (content instanceof Uint8Array) await this.#writeChunk(content);
      else await this.#writeSource(content);
      for (const task of tasks) await task;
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
      try {
        this.#writing = this.#stream.writable.write(chunk.subarray(offset, offset + WRITE_BYTES_MAX));
      } catch {
        // The engine closes the stream as soon as the host has dropped its end.
        return false;
      }
      const written = await this.#call.wait(this.#writing);
      this.#writing = undefined;
      if (written === 0) return false;
      offset += written;
    }
    return true;
  }

  abort() {
    this.#finish(INCOMPLETE);
  }

  /** @param {WitResult} result */
  #finish(result) {
    if (this.#isFinished) return;
    this.#isFinished = true;
    const { writable } = this.#trailers;
    const close = () => {
      this.#stream?.writable.drop();
      return writable.write(result).then(() => writable.drop());
    };
    if (this.#writing) tryToCancel(() => this.#stream?.writable.cancelWrite());
    this.#call.wait(this.#writing?.then(close) ?? close());
  }
}

/** @param {() => void} cancel */
function tryToCancel(cancel) {
  try {
    cancel();
  } catch {
    // The operation has completed, and its promise has yet to report that.
  }
}
