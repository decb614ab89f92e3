// A gateway's call to an object. The typed client and the stubs of Durable Objects are built on it.

/// <reference path="./world.d.ts" />

import * as host from "shardloom:shard/objects@0.1.0";

import { encode } from "#engine";

import { currentCall } from "./call.js";
import { RequestQueue } from "./request-queue.js";
import { expectCall } from "./starting.js";

export { decode } from "#engine";

/**
 * @typedef {object} InnerCall
 * @property {string} workload
 * @property {string} key
 * @property {string} method
 * @property {string} subject
 * @property {host.Options} options
 * @property {string | Uint8Array} body
 * @property {AbortSignal | undefined} [signal] Ends the wait. A call that has started may still commit.
 */

/** The highest `limits.body_bytes_max`. The node would trap on a much larger body before it could reject the call. */
const BODY_BYTES_MAX = 8 << 20;
/** The most bytes of UTF-8 for one code unit of a string. */
const BYTES_PER_UNIT_MAX = 3;

/** @type {host.Options} */
export const PLAIN_CALL = { kind: "call", headers: [] };

/**
 * Returns the body of the object's reply. If the node reports a failure, rejects with an error that has it as its `payload`.
 * Like a `fetch`, it waits in the running call's queue, and is cancelled when that call ends.
 *
 * @param {InnerCall} request
 * @returns {Promise<Uint8Array>}
 */
export function callObject(request) {
  expectCall("objects can be called");
  const call = /** @type {import("./call.js").Call} */ (currentCall());
  call.guard?.("fetch");
  request.signal?.throwIfAborted();
  if (request.body.length > BODY_BYTES_MAX / BYTES_PER_UNIT_MAX && byteLength(request.body) > BODY_BYTES_MAX) return Promise.reject(bodyTooLarge());
  const queue = RequestQueue.of(call);
  if (!queue.isFull) return send(call, queue, request);
  const waiting = queue.enqueue(request.signal, async () => send(call, queue, request));
  queue.unanswered.add(waiting);
  return waiting.finally(() => queue.unanswered.delete(waiting));
}

/** @param {string | Uint8Array} body */
const byteLength = (body) => (typeof body === "string" ? encode(body) : body).length;

/** Returns the error with which the node rejects a large body. */
function bodyTooLarge() {
  const detail = `the body exceeds ${BODY_BYTES_MAX} bytes (\`limits.body_bytes_max\`)`;
  const body = encode(JSON.stringify({ status: 413, code: "too-large", detail, executed: "no", retryable: false }));
  return Object.assign(new Error(detail), { payload: { status: 413, headers: [], body } });
}

/** @type {(call: import("./call.js").Call, queue: RequestQueue, request: InnerCall) => Promise<Uint8Array>} */
function send(call, queue, request) {
  const sending = host.invoke(request.workload, request.key, request.method, request.subject, request.options, request.body);
  const signal = request.signal;
  const cancel = signal && (() => sending.cancel?.());
  if (cancel) signal.addEventListener("abort", cancel);
  queue.begin();
  queue.unanswered.add(sending);
  return call.wait(sending, () => {
    call.noteWait();
    queue.unanswered.delete(sending);
    queue.end();
    if (cancel === undefined) return;
    signal?.removeEventListener("abort", cancel);
    // The reply can arrive before the cancellation takes effect.
    signal?.throwIfAborted();
  });
}
