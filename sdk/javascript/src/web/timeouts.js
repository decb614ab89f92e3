// `setTimeout` and `setInterval`. A timeout belongs to the call that set it, and is cancelled when that call ends.

import { currentCall, startWait } from "../call.js";
import { elapsed } from "../clock.js";
import { context } from "../context.js";
import { isStarting, noteAtBuild } from "../starting.js";
import { reportError } from "./report-error.js";

/** @typedef {import("../call.js").Call} Call */
/** @typedef {{ timeout: Timeout, cancel(): void }} Wait */

/**
 * @typedef {object} Timeout
 * @property {number} id
 * @property {Call} call
 * @property {number} delay In milliseconds.
 * @property {boolean} repeats
 * @property {() => void} run
 * @property {number} due
 * @property {Wait} [wait] Undefined while the callback runs.
 */

/** @type {Map<number, Timeout>} */
const active = new Map();

/**
 * The waiting timeouts of each call, earliest first.
 *
 * @type {WeakMap<Call, Timeout[]>}
 */
const queues = new WeakMap();

let lastId = 0;

/** @param {Call} call */
function queueOf(call) {
  const existing = queues.get(call);
  if (existing) return existing;
  /** @type {Timeout[]} */
  const queue = [];
  queues.set(call, queue);
  call.defer(() => {
    for (const timeout of active.values()) if (timeout.call === call) clearTimeout(timeout.id);
  });
  return queue;
}

/**
 * Each timeout has a wait of its own, so that the microtask queue is emptied between any two callbacks.
 *
 * @param {Timeout} timeout
 */
function schedule(timeout) {
  const queue = queueOf(timeout.call);
  timeout.due = elapsed() + timeout.delay;
  let index = queue.length;
  while ((queue[index - 1]?.due ?? -Infinity) > timeout.due) index--;
  queue.splice(index, 0, timeout);

  const operation = startWait(BigInt(Math.max(timeout.delay, 1)) * 1_000_000n);
  /** @type {Wait} */
  const wait = { timeout, cancel: () => operation.cancel?.() };
  timeout.wait = wait;
  // A cancelled wait rejects, unless it has just completed.
  const onDone = () => wait.timeout.wait === wait && fireEarliest(queue, wait);
  timeout.call.wait(operation).then(onDone, onDone);
}

/**
 * The host reports waits that end together in any order. The earliest timeout therefore takes the completed wait,
 * and gives its own to the timeout that had it.
 *
 * @param {Timeout[]} queue
 * @param {Wait} completed
 */
function fireEarliest(queue, completed) {
  const earliest = queue.shift();
  if (earliest?.wait === undefined) return;
  earliest.wait.timeout = completed.timeout;
  completed.timeout.wait = earliest.wait;
  delete earliest.wait;
  if (!earliest.repeats) active.delete(earliest.id);
  earliest.run();
  if (active.has(earliest.id)) schedule(earliest);
}

/**
 * @param {unknown} callback
 * @param {unknown} delay
 * @param {unknown[]} values
 * @param {boolean} repeats
 */
function start(callback, delay, values, repeats) {
  if (typeof callback !== "function") throw new TypeError("the callback of a timeout must be a function");
  const [id, call, frame] = [++lastId, currentCall(), context.current];
  noteAtBuild("sets a timeout in top-level code: it will never fire");
  if (call === undefined || call.hasEnded || isStarting()) return id;
  const run = () => {
    context.current = frame;
    try {
      callback.apply(globalThis, values);
    } catch (error) {
      reportError(error);
    }
  };
  const timeout = { id, call, delay: Math.max(Number(delay) | 0, 0), repeats, run, due: 0 };
  active.set(id, timeout);
  schedule(timeout);
  return id;
}

/** @type {(callback: Function, delay?: number, ...values: unknown[]) => number} */
export const setTimeout = (callback, delay = 0, ...values) => start(callback, delay, values, false);

/** @type {typeof setTimeout} */
export const setInterval = (callback, delay = 0, ...values) => start(callback, delay, values, true);

/** @param {unknown} [id] */
export function clearTimeout(id = 0) {
  const timeout = active.get(Number(id));
  if (timeout === undefined) return;
  active.delete(timeout.id);
  const { wait } = timeout;
  if (wait === undefined) return;
  delete timeout.wait;
  const queue = queueOf(timeout.call);
  queue.splice(queue.indexOf(timeout), 1);
  wait.cancel();
}

export const clearInterval = clearTimeout;
