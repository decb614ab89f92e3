// A subscription to a class's query: a feed whose data is parsed as JSON.

import { BadCall, toError } from "./errors.js";

export class Subscription {
  #feed;

  /** @param {import("./client.js").Feed<string | Uint8Array>} feed */
  constructor(feed) {
    this.#feed = feed;
  }

  get lastId() {
    return this.#feed.lastId;
  }

  close() {
    this.#feed.close();
  }

  async next() {
    const result = await this.#feed.next().catch(explain);
    if (result.done || typeof result.value.data !== "string") return result;
    const { data, topic } = result.value;
    try {
      return { done: false, value: { ...result.value, data: data === "" ? undefined : JSON.parse(data) } };
    } catch (cause) {
      this.close();
      const detail = `the data of "${topic}" is not JSON: use client.follow for a handler that is not a class`;
      throw toError({ code: "bad-answer", detail, executed: "no", retryable: false, cause }, false, 1);
    }
  }

  return() {
    return this.#feed.return();
  }

  [Symbol.asyncIterator]() {
    return this;
  }
}

/**
 * Rewords the node's error for a query without events, which names a header that a class never sets itself.
 * @param {BadCall & import("./errors.js").Failure} error
 * @returns {never}
 */
function explain(error) {
  if (!(error instanceof BadCall) || !error.detail.includes("shardloom-feed")) throw error;
  const detail = 'the method does not allow subscriptions: declare it with @query({ events: ["NAME"] })';
  throw toError({ ...error, detail }, false, 1);
}
