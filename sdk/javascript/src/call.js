// The lifetime of an asynchronous call. It owns the timeouts, requests and bodies that its code starts, and
// cancels what is left of them when it ends, so that they neither block the object nor resume in a later call.

/// <reference path="./wasi.d.ts" />

import { waitFor } from "wasi:clocks/monotonic-clock@0.3.0";

import { hasJobs, onIdle } from "#engine";

import { context, owningCall } from "./context.js";
import { endBy } from "./mistake.js";
import { reportUnhandled, uncaught, unhandled } from "./rejections.js";
import { RequestQueue } from "./request-queue.js";

const STALLED =
  "the call can never finish: it awaits a promise, but no timeout or request is pending that could settle it. " +
  "Look for an unhandled rejection above, or for a promise kept from an earlier call";

/** @type {Call | undefined} */
let latest;

/** @type {Promise<void> | undefined} */
let housekeeping;

/** The number of pending results of `whenIdle`. */
let idleWaiters = 0;

/** Runs the overdue housekeeping timeouts. If there were any, returns a promise that resolves after the microtasks that they started. */
export function runHousekeeping() {
  if (housekeeping !== undefined || !context.runOverdue?.()) return housekeeping;
  context.isHousekeeping = true;
  return (housekeeping = whenIdle().then(() => {
    context.isHousekeeping = false;
    housekeeping = undefined;
  }));
}

/**
 * Resolves once the pending continuations have run. No host operation completes meanwhile.
 *
 * @returns {Promise<void>}
 */
export function whenIdle() {
  idleWaiters++;
  return new Promise((resolve) => {
    onIdle(() => {
      idleWaiters--;
      resolve();
    });
  });
}

/** Whether the running code is the last that can run without the host, so that `whenIdle` would wait for nothing. */
export const isIdle = () => idleWaiters === 0 && !hasJobs();

/** Starts a call, and makes it the context of the running code. */
export function beginCall() {
  if (uncaught.size > 0) uncaught.clear();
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
  /** Whether the call has failed because it could not continue. */
  hasStalled = false;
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
  /** @type {RequestQueue | undefined} */
  requestQueue;
  /** The number of host operations in flight. */
  #pending = 0;
  /** @type {Set<() => void> | undefined} */
  #cleanups;
  #isChecking = false;
  /** @type {((error: Error) => void) | undefined} */
  #onStall;
  /** @type {((result: any) => void) | undefined} */
  #onResult;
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
      this.#onResult = resolve;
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
    if (!this.isStrict) return undefined;
    const isClean = uncaught.size === 0 && !this.freshTimeouts?.size && this.#pending === 0 && isIdle();
    if (!isClean) return this.#finish();
    this.isStrict = false;
    return undefined;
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
    throw new Error(
      `the timeout at ${place} would never run, because its call has ended: await it or clear it. ` +
        "To continue after the reply, use waitUntil in an HTTP handler, and a timer or the setting background in a class",
    );
  }

  /** Lets the pending continuations run, and throws the first error that none of them has handled. */
  async expectNoError() {
    await whenIdle();
    if (uncaught.size === 0) return;
    const [first] = uncaught.values();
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
   * @param {() => void} [onSettled] Runs just before the result settles. If it throws, the result has that error.
   * @returns {Promise<T>}
   */
  wait(operation, onSettled) {
    this.#pending++;
    return operation.then(
      (value) => this.#deliver(value, false, onSettled, this.hasEnded),
      (error) => this.#deliver(error, true, onSettled, this.hasEnded),
    );
  }

  /**
   * Time has passed during the operation, so housekeeping runs first.
   *
   * @template T
   * @param {T} outcome
   * @param {boolean} hasFailed
   * @param {(() => void) | undefined} onSettled
   * @param {boolean} isHousekeepingDone
   * @returns {T | Promise<T>}
   */
  #deliver(outcome, hasFailed, onSettled, isHousekeepingDone) {
    if (!hasFailed) this.noteWait();
    const busy = isHousekeepingDone ? undefined : runHousekeeping();
    if (busy !== undefined) return busy.then(() => this.#deliver(outcome, hasFailed, onSettled, true));
    if (!this.#complete()) return new Promise(() => {});
    onSettled?.();
    if (hasFailed) throw outcome;
    return outcome;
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
    (this.#cleanups ??= new Set()).add(cleanup);
    return () => void this.#cleanups?.delete(cleanup);
  }

  /**
   * Cancels everything that is in flight. Returns a promise if the host has yet to confirm that.
   *
   * @returns {Promise<void> | undefined}
   */
  end() {
    this.hasEnded = true;
    this.#onStall = this.#onResult = undefined;
    this.requestQueue?.close();
    if (this.#cleanups !== undefined) {
      for (const cleanup of this.#cleanups) cleanup();
      this.#cleanups = undefined;
    }
    return this.#pending === 0 ? undefined : new Promise((resolve) => (this.#onIdle = resolve));
  }

  /**
   * Ends the call in the middle of its handler, and replaces the handler's result.
   *
   * @param {unknown} result
   */
  endWith(result) {
    const onResult = this.#onResult;
    this.end();
    this.cancelledTimeout = undefined;
    // `until` has not run yet if the handler is still in its synchronous part.
    if (onResult === undefined) queueMicrotask(() => this.#onResult?.(result));
    else onResult(result);
  }

  /** Schedules a check for unhandled rejections and for a stall, to run once nothing else can. */
  check() {
    if (this.#isChecking || (unhandled.size === 0 && !this.#isStuck())) return;
    this.#isChecking = true;
    onIdle(() => this.#checkNow());
  }

  #checkNow() {
    this.#isChecking = false;
    if (this.hasEnded && unhandled.size === 0) return;
    if (idleWaiters > 0) return this.check();
    reportUnhandled();
    if (!this.#isStuck()) return;
    const fail = () => this.#isStuck() && this.#fail(this.#waitError ?? STALLED);
    if (context.confirmStall === undefined) fail();
    else this.defer(context.confirmStall(fail));
  }

  /** Whether the call fails unless microtasks finish it. */
  #isStuck() {
    return !this.hasEnded && !this.hasStalled && (this.#pending === 0 || this.#waitError !== undefined);
  }

  /** @param {string} message */
  #fail(message) {
    const error = new Error(message);
    this.hasStalled = this.#isStallFatal;
    if (this.#isStallFatal) endBy(error, this);
    this.#onStall?.(error);
  }
}
