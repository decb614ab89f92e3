// Adapts a project's `poolOf` to the `pool-function` world.

import { requireDeterminism } from "./determinism.js";

/** @typedef {(key: string) => string} PoolFunction */

/**
 * @param {PoolFunction} poolOf
 * @returns {PoolFunction}
 */
export function adapt(poolOf) {
  requireDeterminism();
  /** @type {PoolFunction} */
  const checked = (key) => {
    const pool = poolOf(key);
    if (typeof pool === "string") return pool;
    throw new TypeError(`poolOf returned ${pool}; it must return a pool's name, or "" for the workload's own pool`);
  };
  // Report common mistakes during the build, because a node cannot show the message of an exception.
  try {
    checked("");
  } catch (error) {
    throw new Error(`poolOf("") failed: ${error}`, { cause: error });
  }
  return checked;
}
