// Queues a call's requests before they use host resources, so that a call can start thousands at once.

/** @import { Call } from "./call.js" */

/**
 * Unanswered requests and pending reads of responses at which further requests wait. A request occupies entries of the
 * instance's resource table, and a read a buffer of 64 KiB. The limit exceeds the host's 64 slots, to keep them busy.
 */
const OPERATIONS_MAX = 96;

export class RequestQueue {
  #hasEnded = false;
  #operations = 0;
  /** @type {Set<() => void> | undefined} */
  #waiting;
  /** @type {(() => void) | undefined} */
  #onEmpty;
  /** @type {Set<Promise<unknown> & { cancel?(): void }>} The requests that have no response yet. */
  unanswered = new Set();

  /** @param {Call} call */
  static of(call) {
    return (call.requestQueue ??= new RequestQueue());
  }

  /**
   * Returns whether a call has an operation in flight, without creating its queue.
   *
   * @param {Call} call
   */
  static isBusy({ requestQueue }) {
    return requestQueue !== undefined && requestQueue.#operations > 0;
  }

  get isFull() {
    return this.#operations >= OPERATIONS_MAX;
  }

  /** @returns {Promise<void> | undefined} Resolves when no operation is left. Undefined if there is none now. */
  whenEmpty() {
    return this.#operations === 0 ? undefined : new Promise((resolve) => (this.#onEmpty = resolve));
  }

  /**
   * Starts a request when there is capacity, in the order of arrival.
   *
   * @template T
   * @param {AbortSignal} signal
   * @param {() => Promise<T>} send
   * @returns {Promise<T>}
   */
  request(signal, send) {
    return this.isFull ? this.enqueue(signal, () => this.count(send)) : this.count(send);
  }

  /**
   * Runs a function once the requests before it have started and there is capacity. It must call `begin` at once.
   *
   * @template T
   * @param {AbortSignal | undefined} signal
   * @param {() => Promise<T>} send
   * @returns {Promise<T>}
   */
  enqueue(signal, send) {
    const waiting = (this.#waiting ??= new Set());
    return new Promise((resolve, reject) => {
      const start = () => void send().then(resolve, reject);
      waiting.add(start);
      signal?.addEventListener("abort", () => waiting.delete(start) && reject(signal.reason), { once: true });
    });
  }

  /**
   * Starts an operation immediately, and counts it until it settles.
   *
   * @template T
   * @param {() => Promise<T>} operation
   */
  async count(operation) {
    this.begin();
    try {
      return await operation();
    } finally {
      this.end();
    }
  }

  /** Cancels the calls to objects that are in flight, and starts no waiting request. */
  close() {
    this.#hasEnded = true;
    if (this.#operations > 0) for (const request of this.unanswered) request.cancel?.();
  }

  /** Counts an operation until `end`. */
  begin() {
    this.#operations++;
  }

  end() {
    this.#operations--;
    if (this.#waiting !== undefined && !this.isFull && !this.#hasEnded) {
      const [next] = this.#waiting;
      if (next !== undefined && this.#waiting.delete(next)) next();
    }
    if (this.#operations === 0) this.#onEmpty?.();
  }
}
