// Reads the body of an object's response. It leaves when the call ends, so a stream that never ends would block the object.

import { currentCall, whenIdle } from "../../call.js";
import { TAKE_CONTENT, readAll } from "../../chunks.js";
import { RequestQueue } from "../../request-queue.js";
import { setInterval } from "../../web/timeouts.js";
import { unsupported } from "../unsupported.js";

/**
 * The total time that a body may wait while its call has no request in flight, in milliseconds. It then waits for a timeout,
 * or for a later event, which cannot run. A stream of server-sent events that does so is almost always a subscription.
 */
const WAIT_MS_MAX = 5000;
const EVENT_STREAM_WAIT_MS_MAX = 200;
/** The period at which a waiting body is sampled, in milliseconds. */
const SAMPLE_MS = 50;

/** @param {Uint8Array} bytes */
const nullIfEmpty = (bytes) => (bytes.length === 0 ? null : bytes);

/** @type {(source: import("../../chunks.js").ChunkSource, waitMsMax: number) => Promise<Uint8Array>} */
function readWithin(source, waitMsMax) {
  return new Promise((resolve, reject) => {
    /** @type {import("../../web/timeouts.js").Timeout | undefined} */
    let sampler;
    let hasEnded = false;
    let waitedMs = 0;

    function sample() {
      if (RequestQueue.isBusy(/** @type {import("../../call.js").Call} */ (currentCall()))) return;
      waitedMs += SAMPLE_MS;
      if (waitedMs < waitMsMax) return;
      const error = unsupported("streaming responses from an object", `the body has not ended after waiting ${waitMsMax} ms, so use a WebSocket`);
      sampler?.close();
      reject(error);
      source.cancel(error);
    }

    readAll(source).then(resolve, reject).then(() => {
      hasEnded = true;
      sampler?.close();
    });
    // Most streams end without waiting, and need no timeout.
    whenIdle().then(() => {
      if (!hasEnded) sampler = Object.assign(setInterval(sample, SAMPLE_MS), { isDeadline: true });
    });
  });
}

/**
 * Like `takeBody`, but cancels a stream that waits too long, and rejects.
 *
 * @param {any} message A `Request` or `Response`.
 */
export function takeFiniteBody(message) {
  const content = message[TAKE_CONTENT]();
  if (content instanceof Uint8Array) return nullIfEmpty(content);
  const isEventStream = /^text\/event-stream\b/i.test(message.headers.get("content-type") ?? "");
  return readWithin(content, isEventStream ? EVENT_STREAM_WAIT_MS_MAX : WAIT_MS_MAX).then(nullIfEmpty);
}
