// The steps that `run` awaits. Most of them wait in a queue of which only the head can be next, so the work of a turn does
// not grow with their number.

/// <reference lib="es2024.promise" />

import { hasResult, isWait } from "./journal.js";

/** @typedef {import("./replay.js").StepRequest} StepRequest */
/** @typedef {"new" | "finished" | "ready" | "retry" | "sleep" | "wait" | "call"} QueueName */

/**
 * @typedef {object} Entry
 * @property {StepRequest} step
 * @property {(value: unknown) => void} resolve
 * @property {(error: unknown) => void} reject
 * @property {number} position The number of steps that started before it.
 * @property {Entry[] | undefined} queue
 * @property {number} rank Its order in that queue.
 */

/**
 * Returns nothing for a step that each turn must look at.
 *
 * @param {StepRequest} step
 * @returns {QueueName | undefined}
 */
function queueNameOf({ kind, body, row, wakeAt }) {
  if (row === undefined) return "new";
  if (hasResult(row)) return "finished";
  if (body !== undefined && row.status === "running") return "ready";
  if (body !== undefined) return row.wakeAt === undefined ? undefined : "retry";
  // A resume removes the timeout of a call, and the next turn sets it again.
  const lacksTimeout = kind === "call" && row.wakeAt === undefined && wakeAt !== undefined;
  return (row.status === "sleeping" || row.status === "waiting") && !lacksTimeout ? /** @type {QueueName} */ (kind) : undefined;
}

/** @type {(one: Entry | undefined, other: Entry) => boolean} */
const precedes = (one, other) => one !== undefined && (one.rank < other.rank || (one.rank === other.rank && one.position < other.position));

/**
 * Returns the index that an entry has in a queue, or would have.
 *
 * @param {Entry[]} queue
 * @param {Entry} entry
 */
function indexIn(queue, entry) {
  let low = 0;
  let high = queue.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (precedes(queue[middle], entry)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** @param {Entry} entry */
function dequeue(entry) {
  if (entry.queue?.[0] === entry) entry.queue.shift();
  else entry.queue?.splice(indexIn(entry.queue, entry), 1);
  entry.queue = undefined;
}

export class PendingSteps {
  /** @type {Map<StepRequest, Entry>} In the order in which they started. */
  #entries = new Map();
  /** @type {Record<QueueName, Entry[]>} */
  #queues = { new: [], finished: [], ready: [], retry: [], sleep: [], wait: [], call: [] };
  /** @type {Set<Entry>} The entries that are in no queue, and those whose rows may have changed. */
  #visited = new Set();
  /** @type {Set<StepRequest>} */
  #sleepsAndWaits = new Set();
  /** @type {Map<string, Entry>} By the name of the signal. */
  #waits = new Map();
  /** @type {Map<number, Entry>} The calls that have been queued, by the index of their row. */
  #calls = new Map();
  #count = 0;

  get size() {
    return this.#entries.size;
  }

  /** Whether `active` omits any wait. */
  get hasSeveralWaits() {
    return this.#waits.size > 1;
  }

  /** @param {StepRequest} step */
  has(step) {
    return this.#entries.has(step);
  }

  /** @param {string} signal */
  hasWaitFor(signal) {
    return this.#waits.has(signal);
  }

  /**
   * Returns the promise of the step's result.
   *
   * @param {StepRequest} step
   */
  add(step) {
    const { promise, resolve, reject } = Promise.withResolvers();
    const entry = { step, resolve, reject, position: this.#count++, queue: undefined, rank: 0 };
    this.#entries.set(step, entry);
    this.#visited.add(entry);
    if (isWait(step)) this.#sleepsAndWaits.add(step);
    if (step.kind === "wait") this.#waits.set(step.name, entry);
    return promise;
  }

  /**
   * Removes a step that has finished.
   *
   * @param {StepRequest} step
   */
  take(step) {
    const entry = /** @type {Entry} */ (this.#entries.get(step));
    dequeue(entry);
    this.#entries.delete(step);
    this.#visited.delete(entry);
    this.#sleepsAndWaits.delete(step);
    if (step.kind === "wait") this.#waits.delete(step.name);
    return entry;
  }

  all() {
    return [...this.#entries.keys()];
  }

  /** Returns the rows of all sleeps and waits. */
  waitRows() {
    const rows = [];
    for (const { row } of this.#sleepsAndWaits) if (row !== undefined) rows.push(row);
    return rows;
  }

  /**
   * Like `all`, but with only the head of each queue. A caller may change only rows that it has just got from this object.
   *
   * @param {number} newCount The most steps to return that have no row yet.
   */
  active(newCount = 1) {
    this.#enqueueVisited();
    for (const entry of this.#queues.new.slice(0, newCount)) this.#visited.add(entry);
    for (const [head] of Object.values(this.#queues)) if (head !== undefined) this.#visited.add(head);
    return [...this.#visited].sort((one, other) => one.position - other.position).map(({ step }) => step);
  }

  /** Returns the step that finished first. */
  firstFinished() {
    this.#enqueueVisited();
    return this.#queues.finished[0]?.step;
  }

  /** @param {string} signal */
  waitFor(signal) {
    return this.#visit(this.#waits.get(signal));
  }

  /** @param {number} index The index of the call's row. */
  call(index) {
    this.#enqueueVisited();
    return this.#visit(this.#calls.get(index));
  }

  /**
   * Returns the steps whose retry or timeout is due.
   *
   * @param {"retry" | "wait"} name
   */
  due(name) {
    this.#enqueueVisited();
    const [queue, now] = [this.#queues[name], Date.now()];
    const count = queue.findIndex(({ rank }) => rank > now);
    return queue.slice(0, count < 0 ? queue.length : count).flatMap((entry) => this.#visit(entry) ?? []);
  }

  /** @param {Entry | undefined} entry */
  #visit(entry) {
    if (entry === undefined || !this.#entries.has(entry.step)) return undefined;
    this.#visited.add(entry);
    return entry.step;
  }

  #enqueueVisited() {
    if (this.#visited.size > 0) for (const entry of this.#visited) this.#enqueue(entry);
  }

  /** @param {Entry} entry */
  #enqueue(entry) {
    const name = queueNameOf(entry.step);
    const { row } = entry.step;
    if (name === undefined) return dequeue(entry);
    this.#visited.delete(entry);
    const queue = this.#queues[name];
    const rank = name === "finished" ? (row?.order ?? -1) : (row?.wakeAt ?? Infinity);
    if (entry.queue === queue && entry.rank === rank) return;
    dequeue(entry);
    entry.queue = queue;
    entry.rank = rank;
    if (precedes(queue.at(-1), entry)) queue.push(entry);
    else queue.splice(indexIn(queue, entry), 0, entry);
    if (name === "call" && row !== undefined) this.#calls.set(row.index, entry);
  }
}
