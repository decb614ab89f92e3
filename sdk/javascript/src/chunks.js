// Bodies as the SDK passes them around internally. Reading one this way costs less than a `ReadableStream`.

import { isBytes } from "./bytes.js";

/**
 * @typedef {object} ChunkSource
 * @property {() => Promise<Uint8Array | null>} read Returns the next chunk, or null at the end.
 * @property {(reason?: unknown) => unknown} cancel
 */

/** @typedef {Uint8Array | ChunkSource} Content */

/** The key of the method that consumes the body of a global `Request` or `Response`, and returns its `Content`. */
export const TAKE_CONTENT = /* @__PURE__ */ Symbol("takeContent");

/**
 * @typedef {object} ResponseParts
 * @property {number} status
 * @property {[string, string][]} headers Unsorted, without hop-by-hop headers, and without a length that may be stale.
 * @property {string | Content} body The empty string if there is none. Text may have lone surrogates.
 */

/** The key of the method that consumes a global `Response`, and returns its `ResponseParts`. */
export const TAKE_PARTS = /* @__PURE__ */ Symbol("takeParts");

/** @param {Uint8Array[]} chunks */
export function concatenated(chunks) {
  const whole = new Uint8Array(chunks.reduce((length, chunk) => length + chunk.length, 0));
  let offset = 0;
  for (const chunk of chunks) {
    whole.set(chunk, offset);
    offset += chunk.length;
  }
  return whole;
}

/** @param {ChunkSource} source */
export async function readAll(source) {
  const chunks = [];
  for (let chunk; (chunk = await source.read()) !== null; ) chunks.push(chunk);
  return concatenated(chunks);
}

/**
 * Reads a `ReadableStream` or another async iterable. A stream stays locked.
 *
 * @param {AsyncIterable<unknown> & { getReader?(): { read(): Promise<{ done: boolean, value?: unknown }>, cancel(reason: unknown): unknown } }} iterable
 * @returns {ChunkSource}
 */
export function sourceOf(iterable) {
  const reader = iterable.getReader?.();
  const iterator = reader ? { next: () => reader.read(), return: reader.cancel.bind(reader) } : iterable[Symbol.asyncIterator]();
  return {
    async read() {
      const { done, value } = await iterator.next();
      if (done) return null;
      if (!isBytes(value)) throw new TypeError(`a chunk of a body must be a Uint8Array, got ${typeof value}: encode text with TextEncoder`);
      return /** @type {Uint8Array} */ (value);
    },
    // A stream that has failed rejects its cancellation with an error that `read` reports.
    cancel: (reason) => Promise.resolve(iterator.return?.(reason)).catch(() => {}),
  };
}
