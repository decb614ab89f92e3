// Exposes the SDK's internal bodies as streams. Middleware often only moves a body to another message, as in
// `new Response(response.body, response)`, so a stream gets its controller when it is first read. This relies on the
// internal slots of web-streams-polyfill, whose names start with an underscore.

import { encode } from "#engine";

import { ReadableStream } from "./streams.js";

/** @typedef {string | import("../chunks.js").Content} Content */

/** The key of a stream's content, until the stream is opened. */
const CONTENT = Symbol("content");
/** The key of a stream's total length, if that is known in advance. */
export const BYTE_LENGTH = /* @__PURE__ */ Symbol("byteLength");
/** Locks a stream forever. */
const NO_READER = Object.freeze({});

/** @type {PropertyDescriptor & ThisType<any>} */
const CONTROLLER_ON_DEMAND = {
  configurable: true,
  get() {
    const controller = Reflect.get(openStream(this[CONTENT]), "_readableStreamController");
    controller._controlledReadableByteStream = this;
    this[CONTENT] = undefined;
    Object.defineProperty(this, "_readableStreamController", { value: controller });
    return controller;
  },
};

/**
 * Returns a byte stream that reads the content on demand. The stream takes ownership of a source's chunks.
 *
 * @param {Content} content
 * @returns {ReadableStream<Uint8Array>}
 */
export function byteStream(content) {
  const stream = Object.create(ReadableStream.prototype);
  stream._state = "readable";
  stream._disturbed = false;
  stream[CONTENT] = content;
  return Object.defineProperty(stream, "_readableStreamController", CONTROLLER_ON_DEMAND);
}

/** @type {(stream: any) => Content | undefined} Returns the content of a `byteStream` that has never been read. */
export const unopenedContent = (stream) => stream[CONTENT];

/** @param {any} stream An unopened stream that is not locked. */
export function lockUnopened(stream) {
  stream._reader = NO_READER;
}

/**
 * Like `unopenedContent`, but also locks and disturbs the stream, as reading it would have.
 *
 * @param {any} stream
 */
export function takeUnopened(stream) {
  const content = unopenedContent(stream);
  if (content === undefined) return undefined;
  lockUnopened(stream);
  stream._disturbed = true;
  return content;
}

/** @param {Content} content */
function openStream(content) {
  if (typeof content === "string" || content instanceof Uint8Array) {
    return new ReadableStream({
      type: "bytes",
      pull(controller) {
        if (content.length > 0) controller.enqueue(typeof content === "string" ? encode(content) : content.slice());
        close(controller);
      },
    });
  }
  return new ReadableStream({
    type: "bytes",
    async pull(controller) {
      const chunk = await content.read();
      if (chunk === null) close(controller);
      else controller.enqueue(/** @type {Uint8Array<ArrayBuffer>} */ (chunk));
    },
    cancel: (reason) => void content.cancel(reason),
  });
}

/** @param {import("./streams.js").ReadableByteStreamController} controller */
function close(controller) {
  controller.close();
  controller.byobRequest?.respond(0);
}
