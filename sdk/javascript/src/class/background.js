// Timeouts and requests that outlive a method of a class with `background: true`. See `docs/design/classes.md`.

import { CallSeries, isIdle, whenIdle } from "../call.js";
import { controlClocks, elapsed } from "../clock.js";
import { log } from "../log.js";
import { RequestQueue } from "../request-queue.js";
import * as timers from "../timers.js";
import { hasActiveTimeouts, pendingTimeouts, setTimeout } from "../web/timeouts.js";
import { WAKE } from "./definition.js";

/** @typedef {import("../web/timeouts.js").Timeout} Timeout */

/** The longest delay of the timer, in milliseconds. A node drops an instance that is idle for a minute. */
const WAKE_MS_MAX = 30_000;
/** Maximum timeouts per object. Each call searches them for the earliest. */
const TIMEOUTS_MAX = 10_000;
/** A flush runs the timeouts that are due within this many milliseconds. That covers the usual delays of a debounce. */
const FLUSH_MS = 10_000;
/**
 * The longest chain of timeouts, each set by the one before, that a flush follows. lodash's debounce needs two, and its
 * callback may wait once more. A longer chain is an interval in effect.
 */
const FLUSH_CHAIN_MAX = 3;

/** The background work of one resident object. */
export class Background {
  #series = new CallSeries();
  /** @type {Set<Timeout>} */
  #parked = new Set();
  /** @type {number | undefined} The time of the timer, on the instance's clock. */
  #wakeAt;
  /** @type {Timeout | undefined} Fires the earliest parked timeout if the call is still waiting by then. */
  #alarm;
  #isFlushing = false;

  /** Whether the instance may have unsaved changes, so that the node must flush it before it drops it. */
  get hasTimeouts() {
    return this.#parked.size > 0;
  }

  /**
   * Runs an authorized call.
   *
   * @template T
   * @param {Record<string, Function>} object
   * @param {() => T | Promise<T>} work
   */
  async run(object, work) {
    const isFirst = this.#series.latest === undefined;
    const call = this.#series.join();
    if (isFirst && this.#hasLostTimeouts()) await object.onReset?.();
    const running = work();
    if (this.#parked.size > 0 && running instanceof Promise) this.#arm();
    const result = await running;
    if (!isIdle()) await whenIdle();
    if (RequestQueue.isBusy(call)) await this.#finishWork(call);
    else if (hasActiveTimeouts() || this.#wakeAt !== undefined) this.#park(call);
    else return result;
    if (this.#parked.size > TIMEOUTS_MAX) throw new RangeError(`an object can have ${TIMEOUTS_MAX} pending timeouts: clear those that it does not need, or use timers`);
    this.#setTimer();
    return result;
  }

  /**
   * Waits for the call's requests, and then parks its timeouts.
   *
   * @param {import("../call.js").Call} call
   */
  async #finishWork(call) {
    for (;;) {
      await whenIdle();
      const requests = RequestQueue.of(call).whenEmpty();
      if (requests === undefined) break;
      this.#arm();
      await requests;
    }
    this.#park(call);
  }

  /** @param {import("../call.js").Call} call */
  #park(call) {
    this.#alarm?.close();
    this.#alarm = undefined;
    const timeouts = pendingTimeouts(call);
    if (timeouts.length > 0) for (const timeout of timeouts) timeout.park(this.#parked);
  }

  /**
   * Runs the due timeouts, in the call of the timer.
   *
   * @param {import("./invocation.js").Invocation} invocation
   */
  async wake(invocation) {
    // As a failed call, one callback's error would cost the saves of the others.
    Object.assign(this.#series.latest ?? {}, { isStrict: false });
    if (invocation.header("shardloom-flush") !== undefined) return this.#flush();
    this.#wakeAt = undefined;
    const now = elapsed();
    const due = [...this.#parked].filter((timeout) => timeout.due <= now).sort((one, other) => one.due - other.due);
    for (const timeout of due) {
      if (this.#parked.has(timeout)) timeout.fire();
      await whenIdle();
    }
  }

  /** Runs the timeouts that are due soon, each at its own time, because the node drops the instance after this call. */
  async #flush() {
    const call = /** @type {import("../call.js").Call} */ (this.#series.latest);
    const [start, clocks] = [elapsed(), controlClocks()];
    call.defer(clocks.restore);
    this.#isFlushing = true;
    /** @type {Map<Timeout, number>} The position of each parked timeout in its chain. */
    const depths = new Map();
    for (let depth = 1; ; ) {
      let next;
      for (const timeout of this.#parked) {
        const own = depths.get(timeout) ?? depth;
        depths.set(timeout, own);
        const isDue = timeout.due <= (timeout.repeats ? start : start + FLUSH_MS) && own <= FLUSH_CHAIN_MAX;
        if (isDue && (next === undefined || timeout.due < next.due)) next = timeout;
      }
      if (next === undefined) return;
      depth = (depths.get(next) ?? depth) + 1;
      depths.delete(next);
      clocks.skipTo(next.due);
      next.fire();
      await this.#finishWork(call);
    }
  }

  /** Cancels the timeouts of earlier calls, so that the next instance does not count them as lost. */
  cancelTimeouts() {
    for (const timeout of this.#parked) timeout.close();
    this.#setTimer();
  }

  /** A timer that exists before the first call was set by an earlier instance. */
  #hasLostTimeouts() {
    if (!timers.all().some(({ name }) => name === WAKE)) return false;
    log.warn?.("the object's pending timeouts were lost with its instance: in a crash, or because they were intervals or not due soon");
    timers.cancel(WAKE);
    return true;
  }

  #earliest() {
    if (this.#parked.size === 0) return undefined;
    let earliest;
    for (const timeout of this.#parked) if (earliest === undefined || timeout.due < earliest.due) earliest = timeout;
    return earliest;
  }

  #arm() {
    this.#alarm?.close();
    const earliest = this.#earliest();
    if (earliest === undefined || this.#isFlushing) return;
    const fire = () => {
      if (this.#parked.has(earliest)) earliest.fire();
      this.#arm();
    };
    this.#alarm = Object.assign(setTimeout(fire, Math.ceil(earliest.due - elapsed())), { isDeadline: true });
  }

  #setTimer() {
    const due = this.#earliest()?.due;
    if (due === undefined) {
      if (this.#wakeAt !== undefined) timers.cancel(WAKE);
      this.#wakeAt = undefined;
      return;
    }
    const now = elapsed();
    // An early timer is left alone, so that a debounce does not write in every call. A long overdue one may have been deleted.
    if (this.#wakeAt !== undefined && this.#wakeAt <= due && now < this.#wakeAt + WAKE_MS_MAX) return;
    this.#wakeAt = Math.min(due, now + WAKE_MS_MAX);
    timers.set(WAKE, { after: Math.max(Math.ceil(this.#wakeAt - now), 0) }, WAKE);
  }
}
