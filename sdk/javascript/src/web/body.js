// The body of a `Request` or a `Response`.

import { TAKE_CONTENT, readAll, sourceOf } from "../chunks.js";
import { encode } from "../utf8.js";
import { Blob, bytesOfBlob } from "./blob.js";
import { byteStream } from "./byte-stream.js";
import { decodeLossy, decodeText } from "./decode-text.js";
import { FormData } from "./form.js";
import { decodeMultipart, encodeMultipart } from "./multipart.js";
import { ReadableStream } from "./streams.js";
import { URLSearchParams } from "./url.js";
import { isObject, viewOf } from "./webidl.js";

/** @typedef {import("../chunks.js").Content} Content */

const URL_ENCODED = "application/x-www-form-urlencoded";

/** Creates its stream only when the stream is asked for. */
export class Body {
  /** @type {Content | ReadableStream<Uint8Array>} */
  #content;
  /** Whether the content was taken without a stream. */
  #isTaken = false;

  /** @param {Content | ReadableStream<Uint8Array>} content */
  constructor(content) {
    this.#content = content;
  }

  get stream() {
    if (this.#content instanceof ReadableStream) return this.#content;
    const stream = byteStream(this.#isTaken ? new Uint8Array() : this.#content);
    // Lock and disturb the stream, as reading through it would have.
    if (this.#isTaken) stream.getReader().read();
    return (this.#content = stream);
  }

  get isUsed() {
    // The standard gives scripts no way to see whether a stream is disturbed.
    return this.#isTaken || Reflect.get(this.#content, "_disturbed") === true;
  }

  expectUsable() {
    if (this.isUsed) throw new TypeError("the body has already been read");
    if (this.#content instanceof ReadableStream && this.#content.locked) throw new TypeError("the body is locked to a reader");
  }

  /** @returns {Content} */
  take() {
    this.expectUsable();
    this.#isTaken = true;
    return this.#content instanceof ReadableStream ? sourceOf(this.#content) : this.#content;
  }

  /** Moves the content to a new body, and leaves this one used. */
  transfer() {
    const isStream = this.#content instanceof ReadableStream;
    const content = this.take();
    return new Body(isStream && !(content instanceof Uint8Array) ? streamOf(content) : content);
  }

  clone() {
    this.expectUsable();
    if (this.#content instanceof Uint8Array) return new Body(this.#content);
    const [own, other] = this.stream.tee();
    this.#content = own;
    return new Body(other);
  }
}

/**
 * Unlike `byteStream`, this leaves the chunks with their owner.
 *
 * @param {import("../chunks.js").ChunkSource} source
 * @returns {ReadableStream<Uint8Array>}
 */
function streamOf(source) {
  /** @param {import("./streams.js").ReadableStreamDefaultController<Uint8Array>} controller */
  async function pull(controller) {
    const chunk = await source.read();
    if (chunk === null) controller.close();
    else controller.enqueue(chunk);
  }
  return new ReadableStream({ pull, cancel: (reason) => void source.cancel(reason) }, { highWaterMark: 0 });
}

/**
 * Converts a `BodyInit`, and adds its content type to headers that have none. Like Node.js, it also accepts async
 * iterables.
 *
 * @param {unknown} init
 * @param {import("./headers.js").Headers} headers
 */
export function extractBody(init, headers) {
  if (init instanceof Body) return init;
  const { bytes, type } = contentOf(init);
  if (type && !headers.has("content-type")) headers.set("content-type", type);
  const body = new Body(bytes);
  body.expectUsable();
  return body;
}

/**
 * @param {unknown} init
 * @returns {{ bytes: Uint8Array | ReadableStream<Uint8Array>, type?: string }}
 */
function contentOf(init) {
  if (isObject(init)) {
    if (init instanceof ReadableStream) return { bytes: init };
    if (init instanceof Blob) return { bytes: bytesOfBlob(init), type: init.type };
    if (init instanceof FormData) return encodeMultipart(init);
    if (init instanceof URLSearchParams) return { bytes: encode(`${init}`), type: `${URL_ENCODED};charset=UTF-8` };
    const view = viewOf(init);
    if (view) return { bytes: view.slice() };
    if (Symbol.asyncIterator in init) return { bytes: streamOf(sourceOf(/** @type {AsyncIterable<unknown>} */ (init))) };
  }
  return { bytes: encode(`${init}`), type: "text/plain;charset=UTF-8" };
}

/**
 * Adds the members that read the body to a class.
 *
 * @template {{ headers: import("./headers.js").Headers }} T
 * @param {{ prototype: T }} Class
 * @param {(message: T) => Body | null} bodyOf
 */
export function includeBody(Class, bodyOf) {
  /** @param {T} message */
  const take = (message) => bodyOf(message)?.take() ?? new Uint8Array();

  /**
   * @param {(bytes: Uint8Array, type: string) => unknown} convert
   * @param {boolean} [exposesBytes] Whether the caller gets the bytes. Those that clones may share are then copied.
   */
  const reading = (convert, exposesBytes = false) =>
    /** @this {T} */
    async function () {
      const content = take(this);
      const bytes = content instanceof Uint8Array ? content : await readAll(content);
      return convert(exposesBytes && bytes === content ? bytes.slice() : bytes, this.headers.get("content-type") ?? "");
    };

  /** @type {ThisType<T>} */
  const members = {
    get body() {
      return bodyOf(this)?.stream ?? null;
    },
    get bodyUsed() {
      return bodyOf(this)?.isUsed ?? false;
    },
    [TAKE_CONTENT]() {
      return take(this);
    },
    arrayBuffer: reading((bytes) => bytes.buffer, true),
    bytes: reading((bytes) => bytes, true),
    blob: reading((bytes, type) => new Blob([bytes], { type: type.replace(/\s*;\s*/g, ";") })),
    formData: reading(formOf),
    json: reading((bytes) => JSON.parse(decodeText(bytes))),
    text: reading(decodeText),
  };
  Object.defineProperties(Class.prototype, Object.getOwnPropertyDescriptors(members));
}

/**
 * @param {Uint8Array} bytes
 * @param {string} type
 */
function formOf(bytes, type) {
  const essence = type.split(";")[0]?.trim().toLowerCase();
  if (essence === "multipart/form-data") return decodeMultipart(bytes, type);
  if (essence !== URL_ENCODED) throw new TypeError(`formData() requires multipart/form-data or ${URL_ENCODED}, got ${type || "no content type"}`);
  const form = new FormData();
  // The ampersand keeps a leading question mark from being dropped.
  for (const [name, value] of new URLSearchParams(`&${decodeLossy(bytes)}`)) form.append(name, value);
  return form;
}
