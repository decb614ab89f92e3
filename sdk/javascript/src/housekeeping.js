// Timeouts that outlive their call, such as the one with which a cache expires its entries. Nothing waits for them. They
// run when the instance is next active, in a context that cannot reach any object.

import { elapsed } from "./clock.js";
import { context } from "./context.js";
import { report } from "./mistake.js";

/** @typedef {{ due: number, fire(): void, close(): void }} Entry */

/** Maximum timeouts per instance. It bounds their memory, and the time that they can take from one call. */
const HOUSEKEEPING_TIMEOUTS_MAX = 10_000;

/** @type {Entry[]} Latest first. */
const entries = [];
let hasOverflowed = false;

/**
 * Returns the index of the first entry that is due at or before a time.
 *
 * @param {number} time
 */
function firstDueBy(time) {
  let [low, high] = [0, entries.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (/** @type {Entry} */ (entries[middle]).due > time) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** @param {Entry} entry */
export function keep(entry) {
  context.runOverdue = runOverdue;
  entries.splice(firstDueBy(entry.due), 0, entry);
  if (entries.length <= HOUSEKEEPING_TIMEOUTS_MAX) return;
  entries[0]?.close();
  if (!hasOverflowed) report("too many timeouts", `an instance keeps ${HOUSEKEEPING_TIMEOUTS_MAX} between calls, and cancels those that are due last`);
  hasOverflowed = true;
}

/** @param {Entry} entry */
export function forget(entry) {
  const index = entries.indexOf(entry, firstDueBy(entry.due));
  if (index >= 0) entries.splice(index, 1);
}

/** Runs the timeouts that are due, and returns whether there were any. Those that they set wait for the next run. */
function runOverdue() {
  if (entries.length === 0) return false;
  const now = elapsed();
  const overdue = entries.splice(firstDueBy(now)).reverse();
  const outer = context.current;
  context.isHousekeeping = true;
  // An earlier callback may have refreshed the entry.
  for (const entry of overdue) if (entry.due <= now) entry.fire();
  context.isHousekeeping = false;
  context.current = outer;
  return overdue.length > 0;
}
