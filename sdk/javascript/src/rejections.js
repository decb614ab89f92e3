// Errors that nothing has handled.

import { context } from "./context.js";
import { report } from "./mistake.js";

/**
 * The rejected promises that have no handler and have not been logged, with their reasons.
 *
 * @type {Map<unknown, unknown>}
 */
export const unhandled = new Map();

/**
 * The errors of the running call that nothing has handled, even if they have been logged. The key of a rejection is its promise.
 *
 * @type {Map<unknown, unknown>}
 */
export const uncaught = new Map();

/**
 * Counts an error against the running call, unless it comes from code that an earlier call has started.
 *
 * @param {unknown} error
 * @param {unknown} [key]
 */
export function noteUncaught(error, key = error) {
  if (!context.isHousekeeping && !context.current.call?.hasEnded) uncaught.set(key, error);
}

/** @param {unknown} promise */
export function noteHandled(promise) {
  unhandled.delete(promise);
  uncaught.delete(promise);
}

/** Logs and forgets the unhandled rejections. An error that has rejected several promises is logged once. */
export function reportUnhandled() {
  if (unhandled.size === 0) return;
  const reasons = new Set(unhandled.values());
  unhandled.clear();
  for (const reason of reasons) report("unhandled promise rejection", reason);
}
