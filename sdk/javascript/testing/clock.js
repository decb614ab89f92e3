// The clock of one call under test. It jumps to the next timeout whenever the handler has nothing else to do.

import { setImmediate } from "node:timers";

/** The longest `timeout` that a workload can have, in milliseconds. It stops a call that sets timeouts forever. */
const ELAPSED_MAX = 15 * 60_000;

export class Clock {
  /** Milliseconds since the start of the call. */
  elapsed = 0;
  /** The longest time that the call may wait, in milliseconds. */
  limit = ELAPSED_MAX;
  /** @type {Set<{ due: number, complete(): void }>} */
  #waits = new Set();
  /** @type {(error: Error) => void} */
  #expire = () => {};
  /** @type {Promise<never> | undefined} */
  #expiry;
  #pauses = 0;

  /** Rejects when the call has waited for too long. */
  get expiry() {
    return (this.#expiry ??= new Promise((_, reject) => (this.#expire = reject)));
  }

  /**
   * `wait-for` of wasi:clocks.
   *
   * @param {bigint} nanoseconds
   */
  waitFor(nanoseconds) {
    let cancel = () => {};
    /** @type {Promise<void>} */
    const promise = new Promise((complete, reject) => {
      const wait = { due: this.elapsed + Number(nanoseconds) / 1e6, complete };
      cancel = () => {
        this.#waits.delete(wait);
        reject(new Error("async import cancelled"));
      };
      this.#waits.add(wait);
      setImmediate(() => this.#advance());
    });
    return Object.assign(promise, { cancel });
  }

  /** Stops the clock while the call waits for another workload. Returns a function that resumes it. */
  pause() {
    this.#pauses++;
    return () => {
      this.#pauses--;
      for (let count = this.#waits.size; count > 0; count--) setImmediate(() => this.#advance());
    };
  }

  #advance() {
    if (this.#pauses > 0) return;
    const [next] = [...this.#waits].sort((one, other) => one.due - other.due);
    if (next === undefined) return;
    if (next.due > this.limit) {
      const advice = this.limit < ELAPSED_MAX ? ': raise the limit with static settings = { timeout: "15m" }, or use a timer' : "";
      return this.#expire(new Error(`the call is still waiting after ${this.limit === 60_000 ? "a minute" : `${this.limit / 60_000} minutes`}${advice}`));
    }
    this.#waits.delete(next);
    this.elapsed = next.due;
    next.complete();
  }
}
