// A subscription to a class's query: a feed whose data is parsed as JSON.

import { toError } from "./errors.js";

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
    const result = await this.#feed.next();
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
