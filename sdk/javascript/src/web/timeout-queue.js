// The waiting timeouts of one call. They share one host wait, which ends when the earliest is due.

import { startWait, whenIdle } from "../call.js";
import { elapsed } from "../clock.js";

/** @import { Call } from "../call.js" */

/**
 * @typedef {object} Entry
 * @property {number} due In milliseconds on the instance's clock.
 * @property {number} sequence Orders entries that are due at the same time. The queue sets it.
 * @property {number} position The index in the heap, or -1 outside of it. The queue sets it.
 * @property {() => void} fire
 */

/** The shortest wait in milliseconds. It lets host operations complete between the links of a chain of timeouts. */
const WAIT_MS_MIN = 1;
/** Times that differ by less than this many milliseconds are equal but for rounding. */
const ROUNDING_MS = 1e-6;

/** @type {(one: Entry, other: Entry) => number} */
const compare = (one, other) => one.due - other.due || one.sequence - other.sequence;

/** @template {Entry} T */
export class TimeoutQueue {
  #call;
  /** @type {T[]} A binary heap, with the earliest entry first. */
  #heap = [];
  #lastSequence = 0;
  /** @type {{ due: number, cancel(): void } | undefined} */
  #wait;
  /** Whether a later step will start the wait. */
  #isUpdatePending = false;

  /** @param {Call} call */
  constructor(call) {
    this.#call = call;
  }

  /** Returns the entries, earliest first. */
  sorted() {
    return this.#heap.slice().sort(compare);
  }

  /** @param {T} entry */
  add(entry) {
    entry.sequence = ++this.#lastSequence;
    this.#place(entry, this.#heap.length);
    if (this.#isUpdatePending || (this.#wait !== undefined && this.#wait.due <= entry.due)) return;
    // Timeouts that are set together need one wait, and one that is cleared at once needs none.
    this.#isUpdatePending = true;
    void Promise.resolve().then(() => this.#updateWait());
  }

  /** @param {T} entry */
  remove(entry) {
    const last = /** @type {T} */ (this.#heap.pop());
    if (last !== entry) this.#place(last, entry.position);
    entry.position = -1;
    if (this.#heap.length === 0) this.#cancelWait();
  }

  /**
   * Puts an entry into a vacant position, and moves it up or down until the heap is in order.
   *
   * @param {T} entry
   * @param {number} position
   */
  #place(entry, position) {
    const heap = this.#heap;
    for (;;) {
      const parent = position === 0 ? undefined : heap[(position - 1) >> 1];
      const left = heap[2 * position + 1];
      const right = heap[2 * position + 2];
      const child = left && right && compare(right, left) < 0 ? right : left;
      const displaced = parent && compare(entry, parent) < 0 ? parent : child && compare(child, entry) < 0 ? child : undefined;
      if (displaced === undefined) break;
      const vacated = displaced.position;
      heap[position] = displaced;
      displaced.position = position;
      position = vacated;
      heap[position] = entry;
    }
    heap[position] = entry;
    entry.position = position;
  }

  #cancelWait() {
    this.#wait?.cancel();
    this.#wait = undefined;
  }

  #updateWait() {
    this.#isUpdatePending = false;
    const earliest = this.#heap[0];
    if (earliest === undefined || (this.#wait !== undefined && this.#wait.due <= earliest.due)) return;
    this.#cancelWait();
    const operation = startWait(BigInt(Math.round(Math.max(earliest.due - elapsed(), WAIT_MS_MIN) * 1e6)));
    const wait = { due: earliest.due, cancel: () => operation.cancel?.() };
    this.#wait = wait;
    // A cancelled wait rejects, unless it has just completed.
    const onDone = () => {
      if (this.#wait !== wait) return;
      this.#wait = undefined;
      this.#isUpdatePending = true;
      this.#fireDue(Math.max(elapsed(), wait.due) + ROUNDING_MS, this.#lastSequence);
    };
    this.#call.wait(operation).then(onDone, onDone);
  }

  /**
   * Fires the entries that were due when the wait ended. The microtask queue is emptied between any two.
   *
   * @param {number} time
   * @param {number} lastSequence
   */
  #fireDue(time, lastSequence) {
    const dueEntry = () => {
      const earliest = this.#heap[0];
      return earliest && earliest.due <= time && earliest.sequence <= lastSequence ? earliest : undefined;
    };
    const entry = dueEntry();
    if (entry !== undefined) {
      this.remove(entry);
      entry.fire();
    }
    if (dueEntry() === undefined) this.#updateWait();
    else void this.#call.wait(whenIdle()).then(() => this.#fireDue(time, lastSequence));
  }
}
