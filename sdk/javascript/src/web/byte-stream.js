// Exposes the SDK's internal bodies as streams.

import { ReadableStream } from "./streams.js";

/**
 * Returns a byte stream that reads the content on demand. The stream takes ownership of a source's chunks.
 *
 * @param {import("../chunks.js").Content} content
 * @returns {ReadableStream<Uint8Array>}
 */
export function byteStream(content) {
  return new ReadableStream({
    type: "bytes",
    async pull(controller) {
      let chunk = content instanceof Uint8Array ? content.slice() : await content.read();
      if (content instanceof Uint8Array) {
        if (chunk?.length) controller.enqueue(/** @type {Uint8Array<ArrayBuffer>} */ (chunk));
        chunk = null;
      }
      if (chunk !== null) return controller.enqueue(/** @type {Uint8Array<ArrayBuffer>} */ (chunk));
      controller.close();
      controller.byobRequest?.respond(0);
    },
    cancel: (reason) => void (content instanceof Uint8Array || content.cancel(reason)),
  });
}
