// `setTimeout` and `setInterval`. A timeout belongs to the call that set it, and is cancelled when that call ends. One that
// is unreferenced, or that top-level code has set, continues as housekeeping instead. `class/background.js` keeps others.

import { currentCall } from "../call.js";
import { ownCallerPlace } from "../caller-place.js";
import { elapsed } from "../clock.js";
import { context, owningCall } from "../context.js";
import { forget, keep } from "../housekeeping.js";
import { noteUncaught } from "../rejections.js";
import { isStarting, noteAtBuild } from "../starting.js";
import { reportError } from "./report-error.js";
import { TimeoutQueue } from "./timeout-queue.js";

/** @typedef {import("../call.js").Call} Call */

/** @type {Map<number, Timeout>} */
const active = new Map();

/** @type {WeakMap<Call, TimeoutQueue<Timeout>>} */
const queues = new WeakMap();

let lastId = 0;

/**
 * Returns a call's waiting timeouts, except those that are not expected to fire.
 *
 * @param {Call} call
 */
export const pendingTimeouts = (call) => queues.get(call)?.sorted().filter((timeout) => timeout.hasRef() && !timeout.isDeadline) ?? [];

/** Whether the instance has any timeout that can still fire, including parked ones. */
export const hasActiveTimeouts = () => active.size > 0;

function ownerOfNewTimeout() {
  // Housekeeping can resolve a promise that a running call awaits.
  const isHousekeeping = context.isHousekeeping && (owningCall()?.hasEnded ?? true);
  return isStarting() || isHousekeeping ? undefined : currentCall();
}

/** A timeout or interval, with the methods that it has in Node.js. It converts to its ID, as browsers return one. */
export class Timeout {
  id = ++lastId;
  /** @type {Call | undefined} Undefined in top-level code and in housekeeping. */
  call = ownerOfNewTimeout();
  /** The position in the call's queue. It is -1 while the callback runs, and in housekeeping. */
  position = -1;
  sequence = 0;
  due = 0;
  #isDeadline = false;
  #frame = context.current;
  #callback;
  #values;
  repeats;
  #hasRef = true;
  #isClosed = false;
  #isKept = false;
  /** @type {Set<Timeout> | undefined} */
  #parkedIn;

  /**
   * @param {unknown} callback
   * @param {unknown} delay In milliseconds.
   * @param {unknown[]} values
   * @param {boolean} repeats
   */
  constructor(callback, delay, values, repeats) {
    if (typeof callback !== "function") throw new TypeError("the callback of a timeout must be a function");
    noteAtBuild("sets a timeout in top-level code: it fires only while a later call runs, and cannot use state or send requests");
    this.#callback = callback;
    this.#values = values;
    this.repeats = repeats;
    this.delay = Math.max(Number(delay) | 0, 0);
    // Top-level code that runs when an instance starts has the context of the first call.
    if (isStarting()) this.#frame = { stores: this.#frame.stores };
    this.#start();
    const { call } = this;
    const place = call?.isStrict && !call.hasEnded && call.series === undefined ? ownCallerPlace() : undefined;
    if (call !== undefined && place !== undefined) (call.freshTimeouts ??= new Map()).set(this, place);
  }

  #start() {
    this.due = elapsed() + this.delay;
    this.call = this.call?.series?.latest ?? this.call;
    if (this.call === undefined || this.call.hasEnded) return this.outliveCall();
    active.set(this.id, this);
    queueOf(this.call).add(this);
  }

  #stop() {
    active.delete(this.id);
    this.#parkedIn?.delete(this);
    if (this.#isKept) forget(this);
    this.#isKept = false;
    if (this.position >= 0) queueOf(/** @type {Call} */ (this.call)).remove(this);
  }

  /** Whether cancellation is the normal outcome, and needs no warning. */
  get isDeadline() {
    return this.#isDeadline;
  }

  set isDeadline(value) {
    this.#isDeadline = value;
    this.call?.freshTimeouts?.delete(this);
  }

  get isInStep() {
    return this.#frame.isInStep === true;
  }

  /**
   * Stops waiting in the call. The timeout stays in the set until it is fired, refreshed or cleared.
   *
   * @param {Set<Timeout>} parked
   */
  park(parked) {
    this.#stop();
    active.set(this.id, this);
    this.#parkedIn = parked.add(this);
  }

  /** Stops waiting in the call. Continues as housekeeping if it qualifies. */
  outliveCall() {
    this.#stop();
    if (this.call !== undefined && this.#hasRef) {
      if (!this.isDeadline) this.call.cancelledTimeout ??= this.delay;
      return;
    }
    active.set(this.id, this);
    this.#isKept = true;
    keep(this);
  }

  fire() {
    if (!active.has(this.id)) return;
    this.#isKept = false;
    this.#parkedIn?.delete(this);
    if (!this.repeats) active.delete(this.id);
    this.due = NaN;
    context.current = this.#frame;
    try {
      this.#callback.apply(globalThis, this.#values);
    } catch (error) {
      noteUncaught(error);
      reportError(error);
    }
    if (this.repeats) this.refresh();
  }

  hasRef() {
    return this.#hasRef;
  }

  ref() {
    this.#hasRef = true;
    return this;
  }

  unref() {
    this.#hasRef = false;
    this.call?.freshTimeouts?.delete(this);
    // `due` is NaN once the timeout has fired.
    if (this.call?.hasEnded && !this.#isClosed && !this.#isKept && !Number.isNaN(this.due)) this.outliveCall();
    return this;
  }

  refresh() {
    this.#stop();
    if (!this.#isClosed) this.#start();
    return this;
  }

  close() {
    this.#isClosed = true;
    this.call?.freshTimeouts?.delete(this);
    this.#stop();
    return this;
  }

  [Symbol.toPrimitive]() {
    return this.id;
  }

  toJSON() {
    return this.id;
  }
}

/** @param {Call} call */
function queueOf(call) {
  const existing = queues.get(call);
  if (existing) return existing;
  /** @type {TimeoutQueue<Timeout>} */
  const queue = new TimeoutQueue(call);
  queues.set(call, queue);
  call.defer(() => {
    for (const timeout of queue.sorted()) timeout.outliveCall();
  });
  return queue;
}

/** @type {(callback: Function, delay?: number, ...values: unknown[]) => Timeout} */
export const setTimeout = (callback, delay = 0, ...values) => new Timeout(callback, delay, values, false);

/** @type {typeof setTimeout} */
export const setInterval = (callback, delay = 0, ...values) => new Timeout(callback, delay, values, true);

/** @param {unknown} [timeout] A timeout or its ID. */
export function clearTimeout(timeout = 0) {
  (timeout instanceof Timeout ? timeout : active.get(Number(timeout)))?.close();
}

export const clearInterval = clearTimeout;
