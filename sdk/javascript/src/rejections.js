// Unhandled promise rejections. QuickJS does not expose them, so `promises.js` tracks them by their reason.

import { context } from "./context.js";
import { report } from "./mistake.js";

/**
 * Reasons that have rejected a promise and have not reached a handler since.
 *
 * @type {Set<unknown>}
 */
export const unhandled = new Set();

/**
 * The errors of the running call that nothing has handled, even if they have been logged.
 *
 * @type {Set<unknown>}
 */
export const uncaught = new Set();

/**
 * Counts an error against the running call, unless it comes from code that an earlier call has started.
 *
 * @param {unknown} error
 */
export function noteUncaught(error) {
  if (!context.isHousekeeping && !context.current.call?.hasEnded) uncaught.add(error);
}

/** @param {unknown} reason */
export function noteHandled(reason) {
  unhandled.delete(reason);
  uncaught.delete(reason);
}

/** Logs and forgets the unhandled rejections. */
export function reportUnhandled() {
  const reasons = [...unhandled];
  unhandled.clear();
  for (const reason of reasons) report("unhandled promise rejection", reason);
}
