// The buckets of wasi:keyvalue for a handler under test.

import { Declined, ask, text } from "./pipe.js";

/** The node's error for state access after a streamed response has started. */
export const CLOSED = "the call's transaction ended when the response headers were sent: access state before starting the response";

/** One of them, by its name. */
export class Bucket {
  /** `full` tells whether writes are refused for want of room, and `isClosed` whether a streamed response has started. */
  constructor(name, full, isClosed) {
    this.name = name;
    this.full = full;
    this.isClosed = isClosed;
    this.#ask("open");
  }

  get(key) {
    return this.#ask("get", checked(key))[0];
  }

  set(key, value) {
    this.#write("set", checked(key), value);
  }

  delete(key) {
    this.#ask("delete", checked(key));
  }

  exists(key) {
    return this.get(key) !== null;
  }

  listKeys(cursor) {
    const [last, ...keys] = this.#ask("keys", cursor);
    return { keys: keys.map(text), cursor: last && text(last) };
  }

  increment(key, delta) {
    return Number(text(this.#write("add", checked(key), delta)[0]));
  }

  #write(word, ...values) {
    if (this.full()) throw other("the workload's state quota on this shard is exceeded");
    return this.#ask(word, ...values);
  }

  #ask(word, ...values) {
    if (this.isClosed()) throw other(CLOSED);
    try {
      return ask(word, this.name, ...values);
    } catch (error) {
      throw error instanceof Declined ? other(error.message) : error;
    }
  }
}

function checked(key) {
  if (typeof key !== "string") throw new TypeError(`a bucket key must be a string, got ${typeof key}`);
  return key;
}

/** What QuickJS throws for the error of an import's result. */
function other(words) {
  return Object.assign(new Error("[object Object] (see error.payload)"), { payload: { tag: "other", val: words } });
}
