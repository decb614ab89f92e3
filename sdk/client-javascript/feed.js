// A feed subscription that reconnects, and resumes after the last event received.

import { withCluster } from "./cluster-pin.js";
import { REJECTION_BYTES_MAX, fromNetworkError, mediaType } from "./errors.js";
import { Connection, ID, NoFeed, Parser } from "./events.js";
import { HEALTHY_MS, Reconnector, SILENCE_MS, rejection } from "./reconnect.js";
import { toHeaders } from "./text.js";
import { withToken } from "./token.js";

/** @typedef {import("./reconnect.js").Outcome} Outcome */

export class Feed {
  #lastId;
  #pin;
  #onOpen;
  #stop = new AbortController();
  #updates;

  /**
   * @param {import("./reconnect.js").Endpoint} endpoint
   * @param {import("./client.js").FollowOptions} options
   */
  constructor(endpoint, { after = "", headers = {}, signal, silence = SILENCE_MS, onBreak, onOpen }) {
    if (!ID.test(after)) throw new TypeError(`${JSON.stringify(after)} is not a valid event ID`);
    this.#lastId = after || undefined;
    this.#pin = endpoint.pin;
    this.#onOpen = onOpen;
    const requestHeaders = toHeaders(headers);
    requestHeaders.set("accept", "text/event-stream");
    const reconnector = new Reconnector(endpoint, requestHeaders, this.#stop.signal, silence, onBreak);
    this.#updates = this.#run(reconnector, requestHeaders, silence, signal);
  }

  get lastId() {
    return this.#lastId;
  }

  close() {
    this.#stop.abort();
  }

  next() {
    return this.#updates.next();
  }

  return() {
    // A generator that is waiting for an event would not return until one arrives.
    this.close();
    return this.#updates.return(undefined);
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /**
   * @param {Reconnector} reconnector
   * @param {Headers} headers
   * @param {number} silence
   * @param {AbortSignal | undefined} signal
   */
  async *#run(reconnector, headers, silence, signal) {
    signal?.throwIfAborted();
    const close = () => this.close();
    signal?.addEventListener("abort", close);
    this.#stop.signal.addEventListener("abort", () => signal?.removeEventListener("abort", close));
    try {
      for (let attempt; (attempt = await reconnector.nextAttempt()); ) {
        if (this.#lastId === undefined) headers.delete("last-event-id");
        else headers.set("last-event-id", this.#lastId);
        await reconnector.backOff(yield* this.#read(attempt.url, withToken(headers, attempt.token), silence));
      }
      signal?.throwIfAborted();
    } finally {
      this.close();
    }
  }

  /**
   * Yields the updates of one connection.
   * @param {string} url
   * @param {Headers} headers
   * @param {number} silence
   * @returns {AsyncGenerator<unknown, Outcome>}
   */
  async *#read(url, headers, silence) {
    const { origin } = new URL(url);
    const connection = new Connection(this.#stop.signal, silence);
    const parser = new Parser();
    let openedAt;
    try {
      const response = await connection.open(url, withCluster(headers, url, this.#pin.id));
      const mismatch = this.#pin.observeSubscription(origin, response);
      if (mismatch) return { failure: mismatch };
      if (response.status !== 200) return rejection(origin, response, await connection.rest(REJECTION_BYTES_MAX));
      if (mediaType(response.headers) !== "text/event-stream") throw new NoFeed("the response is not an event stream");
      openedAt = performance.now();
      // An error in the callback is not a failure of the connection.
      if (this.#onOpen) queueMicrotask(this.#onOpen);
      for (let bytes; (bytes = await connection.read()); ) {
        for (const { id, update } of parser.read(bytes)) {
          this.#stop.signal.throwIfAborted();
          if (id !== undefined) this.#lastId = id || undefined;
          if (update) yield update;
        }
      }
      throw new Error(parser.comment || "the feed has ended");
    } catch (error) {
      if (error instanceof NoFeed) {
        const detail = `${origin}: ${error.message}`;
        const failure = { code: "bad-answer", detail, retryable: false, status: 200 };
        return { failure: { ...failure, executed: "no" }, isPermanent: true };
      }
      const wasOpen = openedAt !== undefined;
      const wasHealthy = parser.hasTold || performance.now() - (openedAt ?? Infinity) >= HEALTHY_MS;
      return { failure: fromNetworkError(origin, error, wasOpen), wasOpen, wasHealthy, retryAfter: parser.retry };
    } finally {
      connection.close();
    }
  }
}
