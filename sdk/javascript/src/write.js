// Writes: how long a value stays, and what a handler hears of a write that the host does not take.

import { Failed, Invalid } from "./failure.js";
import { fromHost } from "./host-errors.js";
import { expectCall } from "./starting.js";

/** The host's errors that have no words of their own. */
const WORDS = { "quota-exceeded": "this shard has no room for more keys", closed: "cannot write after the reply has started" };

export const WRITTEN = "state, timers and messages can be written";

/** A time after which a value is gone. `expiry.js` makes it, so that nothing else imports the interface for it. */
export class Expiry {
  #write;

  /** `write` writes the value of a key: in a bucket, by its name, or in the state, where that is null. */
  constructor(write) {
    this.#write = write;
  }

  /** Writes a value that is gone after the time that the handler has given for it. */
  static write(given, bucket, key, value) {
    if (!(given instanceof Expiry)) {
      throw new TypeError("a TTL must be created with `after(MILLISECONDS)` from @shardloom/guest/expiry");
    }
    given.#write(bucket, key, value);
  }
}

/** Does a write, of state, timers, messages or events, and gives what it gives; where it is not taken, throws the refusal for the caller. */
export function written(write, what = WRITTEN) {
  expectCall(what);
  try {
    return write();
  } catch (error) {
    throw refusalOf(error);
  }
}

/** Converts the host's error for a write. Frequent writes call this themselves, because `written` costs a closure. */
export function refusalOf(error) {
  switch (error?.payload?.tag) {
    case "too-large":
      return fromHost(new Invalid(wordsOf(error.payload)));
    case "invalid":
    case "refused":
    case "quota-exceeded":
    case "closed":
      return fromHost(new Failed(wordsOf(error.payload)));
    default:
      return error;
  }
}

/** What an error of the host's says. */
export function wordsOf({ tag, val }) {
  return val ?? WORDS[tag] ?? tag;
}
