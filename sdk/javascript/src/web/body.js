// The body of a `Request` or a `Response`.

import { encode } from "#engine";

import { TAKE_CONTENT, readAll, sourceOf } from "../chunks.js";
import { firstValue } from "../header-pairs.js";
import { Blob, blobOfBody, bytesOfBlob } from "./blob.js";
import { BYTE_LENGTH, byteStream, lockUnopened, takeUnopened, unopenedContent } from "./byte-stream.js";
import { decodeLossy } from "./decode-text.js";
import { workerd } from "./dialect.js";
import { FormData, formOfEntries } from "./form.js";
import { mimeTypeOf } from "./mime-type.js";
import { decodeMultipart, encodeMultipart } from "./multipart.js";
import { URLSearchParams } from "./search-params.js";
import { ReadableStream } from "./streams.js";
import { parseUrlEncoded } from "./url-encoded.js";
import { isObject, toUsvString, viewOf } from "./webidl.js";

/** @typedef {import("../chunks.js").Content} Content */

const URL_ENCODED = "application/x-www-form-urlencoded";
/** @type {[string, string]} */
const TEXT_TYPE = ["content-type", "text/plain;charset=UTF-8"];

/** @type {import("../chunks.js").ChunkSource} */
const DISCARDED = { read: () => Promise.reject(new TypeError("the body was discarded when the call that received it ended")), cancel() {} };

/** Encodes its text, and creates its stream, only on demand. Programs never see this object. */
export class Body {
  /**
   * @param {string | Content} content Unused once there is a stream.
   * @param {ReadableStream<Uint8Array>} [stream]
   */
  constructor(content, stream) {
    this.content = content;
    this.stream = stream;
    this.isTaken = false;
    /** @type {import("../call.js").Call | undefined} The call that has received the content, until it ends. */
    this.call = undefined;
  }

  /**
   * Makes the body unreadable once a call has ended, so that a later request cannot read it.
   *
   * @param {import("../call.js").Call | undefined} call
   */
  endWith(call) {
    this.call = call;
    call?.defer(() => {
      this.call = undefined;
      if (this.stream !== undefined) takeUnopened(this.stream);
      this.content = DISCARDED;
    });
    return this;
  }

  toStream() {
    if (this.stream !== undefined) return this.stream;
    this.stream = byteStream(this.content);
    if (this.isTaken) takeUnopened(this.stream);
    return this.stream;
  }

  get isUsed() {
    // The standard gives scripts no way to see whether a stream is disturbed.
    return this.isTaken || (this.stream !== undefined && Reflect.get(this.stream, "_disturbed") === true);
  }

  get isEmpty() {
    return this.stream === undefined && (this.content === "" || (this.content instanceof Uint8Array && this.content.length === 0));
  }

  expectUsable() {
    if (this.isUsed) throw new TypeError("the body has already been read");
    if (this.stream?.locked) throw new TypeError("the body is locked to a reader");
  }

  /** @returns {string | Content} */
  take() {
    const { stream } = this;
    if (this.isTaken || stream !== undefined) this.expectUsable();
    this.isTaken = true;
    return stream === undefined ? this.content : (takeUnopened(stream) ?? sourceOf(stream));
  }

  /** Moves the content to a new body, and leaves this one used. */
  transfer() {
    const isOpened = this.stream !== undefined && unopenedContent(this.stream) === undefined;
    const content = this.take();
    return isOpened && !isWhole(content) ? new Body("", streamOf(content)) : new Body(content).endWith(this.call);
  }

  clone() {
    this.expectUsable();
    const content = this.stream === undefined ? this.content : unopenedContent(this.stream);
    if (content !== undefined && isWhole(content)) {
      // As after `tee`, the old stream is locked, and this body has a new one.
      if (this.stream !== undefined) lockUnopened(this.stream);
      this.content = content;
      this.stream = undefined;
      return new Body(content).endWith(this.call);
    }
    const [own, other] = this.toStream().tee();
    this.stream = own;
    return new Body("", other);
  }
}

/** @type {(content: string | Content) => content is string | Uint8Array} */
const isWhole = (content) => typeof content === "string" || content instanceof Uint8Array;

/** @type {<T>(content: string | T) => Uint8Array | T} */
const encoded = (content) => (typeof content === "string" ? encode(content) : content);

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
 * @param {import("./headers.js").Pairs} pairs
 * @param {[string, string]} [textType] The header for text.
 * @returns {Body}
 */
export function extractBody(init, pairs, textType = TEXT_TYPE) {
  if (typeof init === "string") {
    if (pairs.length === 0 || firstValue(pairs, "content-type") === undefined) pairs.push(textType);
    return new Body(init);
  }
  if (init instanceof ReadableStream) {
    const body = new Body("", init);
    body.expectUsable();
    const length = Reflect.get(init, BYTE_LENGTH);
    if (length !== undefined && firstValue(pairs, "content-length") === undefined) pairs.push(["content-length", `${length}`]);
    return body;
  }
  const whole = wholeContentOf(init);
  if (whole !== undefined) {
    if (whole.type && firstValue(pairs, "content-type") === undefined) pairs.push(["content-type", whole.type]);
    return new Body(whole.content);
  }
  if (isObject(init) && Symbol.asyncIterator in init) return new Body("", streamOf(sourceOf(/** @type {AsyncIterable<unknown>} */ (init))));
  return extractBody(`${init}`, pairs);
}

/**
 * @param {unknown} init
 * @returns {{ content: string | Uint8Array, type?: string } | undefined}
 */
function wholeContentOf(init) {
  const view = viewOf(init);
  if (view) return { content: view.slice() };
  if (init instanceof Blob) return { content: bytesOfBlob(init), type: init.type.trim() };
  if (init instanceof FormData) return encodeMultipart(init);
  if (init instanceof URLSearchParams) return { content: `${init}`, type: `${URL_ENCODED};charset=UTF-8` };
  return undefined;
}

/**
 * Adds the members that read the body to a class.
 *
 * @template {{ headers: import("./headers.js").Headers }} T
 * @param {{ prototype: T }} Class
 * @param {(message: T) => Body | null} bodyOf
 */
export function includeBody(Class, bodyOf) {
  /** @param {(content: string | Uint8Array, message: T) => unknown} convert */
  const reading = (convert) =>
    /** @this {T} */
    async function () {
      const content = bodyOf(this)?.take() ?? "";
      return convert(isWhole(content) ? content : await readAll(content), this);
    };

  /** @this {T} */
  async function bytes() {
    const content = bodyOf(this)?.take() ?? "";
    if (typeof content === "string") return encode(content);
    // Clones share their bytes.
    return content instanceof Uint8Array ? content.slice() : await readAll(content);
  }

  /** @param {T} message */
  const typeOf = (message) => message.headers.get("content-type") ?? "";

  /** @type {ThisType<T>} */
  const members = {
    get body() {
      return bodyOf(this)?.toStream() ?? null;
    },
    get bodyUsed() {
      return bodyOf(this)?.isUsed ?? false;
    },
    [TAKE_CONTENT]() {
      return encoded(bodyOf(this)?.take() ?? "");
    },
    async arrayBuffer() {
      return (await bytes.call(this)).buffer;
    },
    bytes,
    blob: reading((content, message) => blobOfBody(content, mimeTypeOf(typeOf(message)))),
    formData: reading((content, message) => formOf(encoded(content), typeOf(message))),
    json: reading((content) => JSON.parse(textOf(content))),
    text: reading(textOf),
  };
  Object.defineProperties(Class.prototype, Object.getOwnPropertyDescriptors(members));
}

/** @param {string | Uint8Array} content */
function textOf(content) {
  const text = typeof content === "string" ? toUsvString(content) : decodeLossy(content);
  return text[0] === "\ufeff" && !workerd?.keepsBom ? text.slice(1) : text;
}

/**
 * @param {Uint8Array} bytes
 * @param {string} type
 */
function formOf(bytes, type) {
  const essence = type.split(";")[0]?.trim().toLowerCase();
  if (essence === "multipart/form-data") return decodeMultipart(bytes, type);
  if (essence !== URL_ENCODED) throw new TypeError(`formData() requires multipart/form-data or ${URL_ENCODED}, got ${type || "no content type"}`);
  return formOfEntries(parseUrlEncoded(decodeLossy(bytes)));
}
