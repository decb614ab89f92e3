// The lifetime of an asynchronous call. It owns the timeouts, requests and bodies that its code starts, and
// cancels what is left of them when it ends, so that they neither block the object nor resume in a later call.

/// <reference path="./engine.d.ts" />

import { waitFor } from "wasi:clocks/monotonic-clock@0.3.0";

import { context, owningCall } from "./context.js";
import { endBy } from "./mistake.js";
import { reportUnhandled, uncaught, unhandled } from "./rejections.js";
import { RequestQueue } from "./request-queue.js";

/** The duration of the wait that detects an empty microtask queue. The host completes it only after that. */
export const PROBE_NS = 1n;

/** Microtasks to let pass before starting that wait. Most calls finish or start an operation sooner. */
const SPIN_TICKS = 64;

/** Microtasks without a change of context after which housekeeping has finished. The engine's own steps take at most 3. */
const QUIET_TICKS = 8;

/** Microtasks without a continuation after which code counts as idle. A `catch` that only passes a value on takes one. */
const IDLE_TICKS = 16;

const STALLED =
  "the call can never finish: it awaits a promise, but no timeout or request is pending that could settle it. " +
  "Look for an unhandled rejection above, or for a promise kept from an earlier call";

const enqueue = globalThis.queueMicrotask;

/** @type {Call | undefined} */
let latest;

/** @type {Promise<void> | undefined} */
let housekeeping;

/**
 * Runs the overdue housekeeping timeouts. If there were any, returns a promise that resolves after the microtasks that
 * they started. A call must not run before then: the engine calls a thenable in whichever context is current.
 */
export function runHousekeeping() {
  if (housekeeping !== undefined || !context.runOverdue?.()) return housekeeping;
  context.isHousekeeping = true;
  const idle = (context.current = {});
  let ticks = 0;
  return (housekeeping = new Promise((resolve) => {
    const spin = () => {
      ticks = context.current === idle ? ticks + 1 : 0;
      context.current = idle;
      if (ticks < QUIET_TICKS) return enqueue(spin);
      context.isHousekeeping = false;
      housekeeping = undefined;
      resolve();
    };
    enqueue(spin);
  }));
}

/**
 * Resolves once the pending continuations have run. It is much cheaper than a wait, and lets no host operation complete.
 *
 * @returns {Promise<void>}
 */
export function whenIdle() {
  if (context.whenIdle !== undefined) return context.whenIdle();
  let [ticks, seen] = [0, context.resumptions];
  return new Promise((resolve) => {
    const spin = () => {
      ticks = context.resumptions === seen ? ticks + 1 : 0;
      seen = context.resumptions;
      if (ticks < IDLE_TICKS) enqueue(spin);
      else resolve();
    };
    enqueue(spin);
  });
}

/** Starts a call, and makes it the context of the running code. */
export function beginCall() {
  uncaught.clear();
  latest = new Call();
  context.current = { call: latest };
  return latest;
}

/** Returns the call that the running code belongs to. Continuations of top-level code belong to the latest call. */
export function currentCall() {
  return owningCall() ?? latest;
}

/**
 * Starts a wait that completes in a later task, after the microtask queue is empty.
 *
 * @param {bigint} nanoseconds
 */
export function startWait(nanoseconds) {
  let wait = waitFor(nanoseconds);
  // An import that has completed immediately has no `cancel`.
  while (wait.cancel === undefined) wait = waitFor(1_000_000n);
  return wait;
}

/** Calls of one resident object, each of which continues the code that the earlier ones have left suspended. */
export class CallSeries {
  /** @type {Call | undefined} */
  latest;

  /** Adds the running call, and returns it. */
  join() {
    const call = /** @type {Call} */ (currentCall());
    call.series = this;
    return (this.latest = call);
  }
}

export class Call {
  hasEnded = false;
  /** Whether the node restores the instance's memory if the call fails, so that an exception need not end the instance. */
  hasCheckpoint = false;
  /** Whether the instance would have ended without that checkpoint. The call must then fail. */
  hasFatalError = false;
  /** @type {CallSeries | undefined} */
  series;
  /** Whether `finish` has yet to run. Workers, workflow turns and background work have rules of their own. */
  isStrict = true;
  /** @type {Map<unknown, string> | undefined} The timeouts that the handler's own code has set since its last wait, with their places. */
  freshTimeouts;
  /** @type {((subject: string) => void) | undefined} Runs before each `fetch` and SQL statement, and throws to forbid it. */
  guard;
  /** @type {import("./sql/transaction.js").Savepoint[] | undefined} The open SQL savepoints. */
  savepoints;
  /** @type {number | undefined} The delay of a timeout that was cancelled when the call ended, in milliseconds. */
  cancelledTimeout;
  /** The number of host operations in flight. */
  #pending = 0;
  /** @type {Set<() => void>} */
  #cleanups = new Set();
  #isChecking = false;
  /** @type {((error: Error) => void) | undefined} */
  #onStall;
  #isStallFatal = true;
  /** @type {(() => void) | undefined} */
  #onIdle;
  /** @type {string | undefined} The error message, if the call must not wait. */
  #waitError;

  /**
   * Fails the call unless microtasks alone finish it.
   *
   * @param {string} message
   */
  forbidWaiting(message) {
    this.#waitError = message;
    this.check();
  }

  /**
   * Awaits the handler's result. Fails as soon as nothing is left that could produce it.
   *
   * @template T
   * @param {T | PromiseLike<T>} result
   * @param {boolean} [isStallFatal] Whether that failure also traps.
   * @returns {Promise<T>}
   */
  until(result, isStallFatal = true) {
    this.#isStallFatal = isStallFatal;
    return new Promise((resolve, reject) => {
      this.#onStall = reject;
      Promise.resolve(result).then(resolve, reject);
      this.check();
    });
  }

  /**
   * Completes the work that the handler has not awaited, or throws so that the call does not commit half of it.
   *
   * @returns {Promise<void> | undefined}
   */
  finish() {
    return this.isStrict ? this.#finish() : undefined;
  }

  async #finish() {
    await this.expectNoError();
    const queue = RequestQueue.of(this);
    // The unread body of a response that the handler has awaited may never end.
    if (queue.unanswered.size > 0) {
      for (let requests; (requests = queue.whenEmpty()); await this.expectNoError()) await requests;
    }
    this.isStrict = false;
    const [place] = this.freshTimeouts?.values() ?? [];
    if (place === undefined) return;
    throw new Error(`the timeout at ${place} would never run, because its call has ended: await it, clear it, use a timer, or give the class the setting background`);
  }

  /** Lets the pending continuations run, and throws the first error that none of them has handled. */
  async expectNoError() {
    await whenIdle();
    if (uncaught.size === 0) return;
    const [first] = uncaught;
    reportUnhandled();
    throw first;
  }

  /** Records that the call's timeouts may have served as deadlines, which are often left pending. */
  noteWait() {
    this.freshTimeouts = undefined;
  }

  /**
   * Awaits a host operation. The result never settles if the call ends first.
   *
   * @template T
   * @param {Promise<T>} operation
   * @returns {Promise<T>}
   */
  wait(operation) {
    this.#pending++;
    return new Promise((resolve, reject) => {
      operation.then(
        (value) => (this.noteWait(), this.#deliver(resolve, value)),
        (error) => this.#deliver(reject, error),
      );
    });
  }

  /**
   * Time has passed during the operation, so housekeeping runs first.
   *
   * @template T
   * @param {(outcome: T) => void} settle
   * @param {T} outcome
   */
  #deliver(settle, outcome) {
    const busy = this.hasEnded ? undefined : runHousekeeping();
    if (busy !== undefined) busy.then(() => this.#complete() && settle(outcome));
    else if (this.#complete()) settle(outcome);
  }

  /** Returns whether the operation's result should be delivered. */
  #complete() {
    this.#pending--;
    if (this.#waitError !== undefined && !this.hasEnded) {
      this.#fail(this.#waitError);
      return false;
    }
    if (!this.hasEnded) this.check();
    else if (this.#pending === 0) this.#onIdle?.();
    return !this.hasEnded;
  }

  /**
   * Registers a function that runs when the call ends. Returns a function that unregisters it.
   *
   * @param {() => void} cleanup
   */
  defer(cleanup) {
    this.#cleanups.add(cleanup);
    return () => void this.#cleanups.delete(cleanup);
  }

  /**
   * Cancels everything that is in flight. Returns a promise if the host has yet to confirm that.
   *
   * @returns {Promise<void> | undefined}
   */
  end() {
    this.hasEnded = true;
    for (const cleanup of this.#cleanups) cleanup();
    this.#cleanups.clear();
    this.#isChecking = false;
    this.check();
    return this.#pending === 0 ? undefined : new Promise((resolve) => (this.#onIdle = resolve));
  }

  /** Schedules a check for unhandled rejections and for a stall, to run once the microtask queue is empty. */
  check() {
    if (this.#isChecking || !this.#needsCheck()) return;
    this.#isChecking = true;
    let ticks = 0;
    const spin = () => {
      if (!this.#needsCheck()) this.#isChecking = false;
      else if (++ticks < SPIN_TICKS) enqueue(spin);
      else if (this.hasEnded) this.#finishCheck();
      else this.#probe();
    };
    enqueue(spin);
  }

  #needsCheck() {
    return unhandled.size > 0 || ((this.#pending === 0 || this.#waitError !== undefined) && !this.hasEnded);
  }

  #probe() {
    const probe = startWait(PROBE_NS);
    const release = this.defer(() => probe.cancel?.());
    this.wait(probe).then(() => {
      release();
      this.#finishCheck();
    });
  }

  #finishCheck() {
    this.#isChecking = false;
    reportUnhandled();
    if (this.hasEnded || this.#pending > 0) return;
    this.#fail(STALLED);
  }

  /** @param {string} message */
  #fail(message) {
    const error = new Error(message);
    if (this.#isStallFatal) endBy(error, this);
    this.#onStall?.(error);
  }
}
