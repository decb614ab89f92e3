// The steps that `run` awaits. Bodies run one at a time, so the ready ones are kept in a queue, and a turn visits only
// its head.

/** @typedef {import("./replay.js").StepRequest} StepRequest */
/** @typedef {{ resolve(value: unknown): void, reject(error: unknown): void, position: number }} Delivery */

/** @param {StepRequest} step */
const isReady = ({ body, row }) => body !== undefined && row?.status === "running";

export class PendingSteps {
  /** @type {Map<StepRequest, Delivery>} In the order in which they started. */
  #deliveries = new Map();
  /** @type {Set<StepRequest>} The bodies that are ready. Only the first can change. */
  #queue = new Set();
  /** @type {Set<StepRequest>} */
  #others = new Set();
  #count = 0;

  get size() {
    return this.#deliveries.size;
  }

  /** @param {StepRequest} step */
  has(step) {
    return this.#deliveries.has(step);
  }

  /**
   * Returns the promise of the step's result.
   *
   * @param {StepRequest} step
   */
  add(step) {
    this.#others.add(step);
    return new Promise((resolve, reject) => this.#deliveries.set(step, { resolve, reject, position: this.#count++ }));
  }

  /**
   * Removes a step that has finished.
   *
   * @param {StepRequest} step
   */
  take(step) {
    const delivery = this.#deliveries.get(step);
    this.#deliveries.delete(step);
    this.#others.delete(step);
    return delivery;
  }

  all() {
    return [...this.#deliveries.keys()];
  }

  /** Like `all`, but without the bodies that are queued behind another. */
  active() {
    const [head] = this.#queue;
    if (head !== undefined && !isReady(head)) {
      this.#queue.delete(head);
      this.#others.add(head);
    }
    for (const step of this.#others) {
      if (!isReady(step)) continue;
      this.#others.delete(step);
      this.#queue.add(step);
    }
    const [next] = this.#queue;
    const positionOf = (/** @type {StepRequest} */ step) => this.#deliveries.get(step)?.position ?? 0;
    return [...this.#others, ...(next === undefined ? [] : [next])].sort((one, other) => positionOf(one) - positionOf(other));
  }
}
