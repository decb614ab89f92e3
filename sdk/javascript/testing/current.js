// The workload whose code is running, for the host's interfaces. Importing `world.js` directly would be a cycle, because it
// imports the SDK.

/**
 * @typedef {object} RunningWorld
 * @property {{ attempts?: import("./questions.js").Attempts, isClosed?: boolean }} [underWay]
 * @property {import("./application.js").Member | undefined} [member] Set for a workload of an application.
 */

/** @type {{ world?: RunningWorld | undefined }} */
export const current = {};

/**
 * Switches to a workload, and returns a function that switches back. Workloads never run at the same time, so switches nest.
 *
 * @param {RunningWorld} world
 */
export function enter(world) {
  const outer = current.world;
  current.world = world;
  return () => void (current.world = outer);
}

/**
 * Runs a synchronous function in a workload.
 *
 * @template T
 * @param {RunningWorld} world
 * @param {() => T} work
 */
export function within(world, work) {
  const leave = enter(world);
  try {
    return work();
  } finally {
    leave();
  }
}
