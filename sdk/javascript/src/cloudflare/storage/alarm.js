// The object's alarm, as one timer. A change stays in memory until the call commits, so that a transaction can undo it.

import { decode, encode } from "#engine";

import { report } from "../../mistake.js";
import * as timers from "../../timers.js";

/** The name and the method of the timer. */
export const ALARM = "alarm";
/** Cloudflare's documented schedule: up to six retries, with a delay that doubles. */
const RETRIES_MAX = 6;
const FIRST_RETRY_MS = 2000;

/** @typedef {{ scheduledTime: number, retryCount: number }} Attempt The body of the timer. */

/** @type {(body: Uint8Array) => Attempt} */
const attemptOf = (body) => JSON.parse(decode(body) ?? "");

/** @param {Alarm["change"]} change */
function writeTimer(change) {
  if (change === null) timers.cancel(ALARM);
  else if (change !== undefined) timers.set(ALARM, { at: change }, ALARM, JSON.stringify({ scheduledTime: change, retryCount: 0 }));
}

export class Alarm {
  /** @type {number | null | undefined} The time that this call has set, or null if it has deleted the alarm. */
  change;
  /** @type {Alarm["change"]} The change that a part of this call has stored. */
  #storedChange;
  #isRunning = false;
  /** @type {Attempt | undefined} */
  #attempt;
  /** @type {{ outcome: "retrying" | "dead-letter", reason: string } | undefined} */
  #failure;

  get() {
    if (this.change !== undefined) return this.change;
    if (this.#isRunning) return null;
    // A dead letter has no due time. Programs set a new alarm only if they see none.
    const timer = timers.all().find(({ name, dueAt }) => name === ALARM && dueAt !== undefined);
    return timer ? attemptOf(timer.body).scheduledTime : null;
  }

  /** @param {number | Date} when */
  set(when) {
    const time = new Date(Number(when)).getTime();
    if (Number.isNaN(time)) throw new TypeError("The value cannot be converted because it is not a valid Date.");
    if (time <= 0) throw new TypeError("setAlarm() cannot be called with an alarm time <= 0");
    this.change = Math.max(time, Date.now());
  }

  /**
   * Runs the handler in the timer's call. If it throws, its writes commit and the alarm is retried.
   *
   * @param {Uint8Array} body
   * @param {() => Promise<Record<string, any>>} getInstance
   */
  async fire(body, getInstance) {
    const { scheduledTime, retryCount } = (this.#attempt = attemptOf(body));
    const instance = await getInstance();
    try {
      // The constructor may have deleted or postponed the alarm.
      if (this.change === null || (this.change ?? 0) > Date.now()) return;
      this.change = undefined;
      this.#isRunning = true;
      await instance.alarm({ scheduledTime, retryCount, isRetry: retryCount > 0 });
    } catch (error) {
      if (this.#attempt !== undefined) report("the alarm handler failed", error);
      this.endAttempt(`alarm() threw ${error instanceof Error ? String(error) : "a value that is not an Error"}`);
    } finally {
      this.endAttempt();
    }
  }

  /**
   * Ends the running attempt, if there is one. A failure sets the timer again. After the last retry, the node keeps the timer as a
   * dead letter.
   *
   * @param {string} [reason] The reason for a failure.
   */
  endAttempt(reason) {
    const attempt = this.#attempt;
    this.#attempt = undefined;
    if (attempt === undefined || reason === undefined) return;
    const { scheduledTime, retryCount } = attempt;
    const isLast = retryCount >= RETRIES_MAX;
    this.#failure = { outcome: isLast ? "dead-letter" : "retrying", reason };
    if (!isLast) timers.set(ALARM, { after: FIRST_RETRY_MS * 2 ** retryCount }, ALARM, JSON.stringify({ scheduledTime, retryCount: retryCount + 1 }));
  }

  /** Returns the reply that reports the handler's failure to the node, if it has failed in this call. */
  takeFailureReply() {
    const failure = this.#failure;
    this.#failure = undefined;
    return failure && { headers: [/** @type {[string, string]} */ (["shardloom-outcome", failure.outcome])], body: encode(failure.reason) };
  }

  /**
   * Writes a change with a part of the call, unless an earlier part has it.
   *
   * @param {Alarm["change"]} change
   */
  store(change) {
    if (change !== this.#storedChange) writeTimer(change);
    this.#storedChange = change;
  }

  /** Writes the change even if a part has it, because it replaces the timer of a retry. */
  flush() {
    writeTimer(this.change);
    this.change = this.#storedChange = undefined;
    this.#isRunning = false;
  }
}
