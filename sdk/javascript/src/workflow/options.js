// Checks the arguments of steps, and applies the defaults.

/// <reference lib="es2024.string" />

import { millisecondsOf } from "../class/duration.js";
import { Invalid } from "../failure.js";
import { BACKOFF_MS_DEFAULT, MAX_BACKOFF_MS_DEFAULT, NAME_CHARACTERS_MAX, RETRIES_DEFAULT, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX } from "./limits.js";

/** @typedef {{ retries: number, backoff: number, maxBackoff: number, timeout: number, hasOwnRetries?: boolean }} RetryPolicy */

export const DEFAULT_POLICY = { retries: RETRIES_DEFAULT, backoff: BACKOFF_MS_DEFAULT, maxBackoff: MAX_BACKOFF_MS_DEFAULT, timeout: TIMEOUT_MS_DEFAULT };
const POLICY_OPTIONS = Object.keys(DEFAULT_POLICY);

/**
 * @param {unknown} name
 * @param {"step" | "signal"} noun
 */
export function checkedName(name, noun) {
  if (typeof name !== "string") throw new Invalid(`the first argument must be the ${noun}'s name, got ${typeof name}`);
  if (name === "" || name.length > NAME_CHARACTERS_MAX) throw new Invalid(`the name of a ${noun} must have 1 to ${NAME_CHARACTERS_MAX} characters, got ${name.length}`);
  // A name that was cut from other text can end in half of a surrogate pair.
  return name.toWellFormed();
}

/**
 * @param {unknown} options
 * @param {string[]} known
 * @param {string} label
 * @returns {Record<string, unknown>}
 */
function checkedOptions(options, known, label) {
  if (typeof options !== "object" || options === null || options instanceof Date) throw new TypeError(`the options of ${label} must be an object, such as { timeout: "30s" }`);
  const names = Object.keys(options);
  for (let index = 0, name; (name = names[index]) !== undefined; index++) {
    if (!known.includes(name)) throw new TypeError(`${label} has no option "${name}". It accepts ${known.join(", ")}`);
  }
  return Object(options);
}

/** @type {(options: Record<string, unknown>, name: keyof typeof DEFAULT_POLICY, label: string) => number} */
function durationOf(options, name, label) {
  const given = options[name];
  return given === undefined || given === null ? DEFAULT_POLICY[name] : millisecondsOf(given, `the ${name} of ${label}`);
}

/**
 * @param {unknown} options The options of `step.do`.
 * @param {string} label
 * @returns {RetryPolicy}
 */
export function policyOf(options, label) {
  const given = checkedOptions(options, POLICY_OPTIONS, label);
  const { retries = RETRIES_DEFAULT } = given;
  if (typeof retries === "object" && retries !== null) throw new TypeError(`the retries of ${label} must be a whole number, not an object: write { retries: 3, backoff: "1s" }`);
  if (typeof retries !== "number" || retries < 0 || Math.floor(retries) !== retries) throw new RangeError(`the retries of ${label} must be a whole number or Infinity, got ${retries}`);
  const timeout = durationOf(given, "timeout", label);
  if (timeout === 0 || timeout > TIMEOUT_MS_MAX) {
    throw new RangeError(`the timeout of ${label} must be between 1 ms and ${TIMEOUT_MS_MAX / 60_000} minutes. To wait longer, use step.sleep or step.waitFor`);
  }
  const backoff = durationOf(given, "backoff", label);
  const maxBackoff = given.maxBackoff === undefined ? Math.max(backoff, MAX_BACKOFF_MS_DEFAULT) : durationOf(given, "maxBackoff", label);
  return { retries, backoff, maxBackoff, timeout, hasOwnRetries: given.retries !== undefined };
}

/**
 * Returns the time at which a wait that starts now would end. A negative delay is valid, because every replay computes
 * an expression such as `deadline - Date.now()` again.
 *
 * @param {unknown} delay A duration or a date.
 * @param {string} subject
 */
export function wakeTime(delay, subject) {
  if (delay instanceof Date && Number.isNaN(delay.getTime())) throw new RangeError(`${subject} is an invalid Date`);
  const now = Date.now();
  const duration = delay instanceof Date ? delay.getTime() - now : delay;
  return Math.min(now + millisecondsOf(typeof duration === "number" ? Math.max(duration, 0) : duration, subject), Number.MAX_SAFE_INTEGER);
}

/**
 * @param {unknown} options The options of `step.waitFor` or `step.call`.
 * @param {string} label
 */
export function timeoutTime(options, label, fallback = Infinity) {
  const { timeout = fallback } = checkedOptions(options ?? {}, ["timeout"], label);
  return timeout === Infinity ? undefined : wakeTime(timeout, `the timeout of ${label}`);
}
