// Queues a call's requests before they use host resources, so that a call can start thousands at once.

/** @typedef {import("./call.js").Call} Call */

/**
 * Unanswered requests and pending reads of responses at which further requests wait. A request occupies entries of the
 * instance's resource table, and a read a buffer of 64 KiB. The limit exceeds the host's 64 slots, to keep them busy.
 */
const OPERATIONS_MAX = 96;

/** @type {WeakMap<Call, RequestQueue>} */
const queues = new WeakMap();

export class RequestQueue {
  #call;
  #operations = 0;
  /** @type {Set<() => void>} */
  #waiting = new Set();
  /** @type {(() => void) | undefined} */
  #onEmpty;
  /** @type {Set<Promise<unknown>>} The requests that have no response yet. */
  unanswered = new Set();

  /** @param {Call} call */
  constructor(call) {
    this.#call = call;
  }

  /** @param {Call} call */
  static of(call) {
    const queue = queues.get(call) ?? new RequestQueue(call);
    queues.set(call, queue);
    return queue;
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
    if (this.#operations < OPERATIONS_MAX) return this.count(send);
    return new Promise((resolve, reject) => {
      const start = () => void this.count(send).then(resolve, reject);
      this.#waiting.add(start);
      signal.addEventListener("abort", () => this.#waiting.delete(start) && reject(signal.reason), { once: true });
    });
  }

  /**
   * Starts an operation immediately, and counts it until it settles.
   *
   * @template T
   * @param {() => Promise<T>} operation
   */
  async count(operation) {
    this.#operations++;
    try {
      return await operation();
    } finally {
      this.#operations--;
      const [next] = this.#waiting;
      if (next !== undefined && this.#operations < OPERATIONS_MAX && !this.#call.hasEnded) {
        this.#waiting.delete(next);
        next();
      }
      if (this.#operations === 0) this.#onEmpty?.();
    }
  }
}
