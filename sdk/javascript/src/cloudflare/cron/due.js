// Decides which runs a tick of the scheduler starts.

export const MINUTE_MS = 60_000;
/** The longest delay of a run, in milliseconds. It covers a restart of the cluster, but keeps a nightly job from running at noon. */
export const LATE_MS_MAX = 15 * MINUTE_MS;

/** @typedef {{ cron: string, scheduledTime: number }} Run */

/**
 * Returns the latest run of each cron that was due after the minute `previous`, up to and including the minute `current`.
 *
 * @param {Map<string, (time: number) => boolean>} crons
 * @param {number} previous
 * @param {number} current
 * @returns {Run[]}
 */
export function dueRuns(crons, previous, current) {
  /** @type {number[]} */
  const minutes = [];
  for (let time = current; time > previous && current - time < LATE_MS_MAX; time -= MINUTE_MS) minutes.push(time);
  return [...crons].flatMap(([cron, isDue]) => {
    const scheduledTime = minutes.find(isDue);
    return scheduledTime === undefined ? [] : [{ cron, scheduledTime }];
  });
}
