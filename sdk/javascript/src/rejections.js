// Unhandled promise rejections. QuickJS does not expose them, so `promises.js` tracks them by their reason.

import { report } from "./mistake.js";

/**
 * Reasons that have rejected a promise and have not reached a handler since.
 *
 * @type {Set<unknown>}
 */
export const unhandled = new Set();

/** Logs and forgets them. */
export function reportUnhandled() {
  const reasons = [...unhandled];
  unhandled.clear();
  for (const reason of reasons) report("unhandled promise rejection", reason);
}
