// Adapts a project's `shardOf` to the `shard-function` world.

import { requireDeterminism } from "./determinism.js";

/** @typedef {(key: string, shardCount: number) => number} ShardFunction */

/**
 * @param {ShardFunction} shardOf
 * @returns {ShardFunction}
 */
export function adapt(shardOf) {
  requireDeterminism();
  /** @type {ShardFunction} */
  const checked = (key, shardCount) => {
    const shard = shardOf(key, shardCount);
    if (!Number.isInteger(shard)) throw new TypeError(`shardOf returned the ${typeof shard} ${shard}, which is not a shard number`);
    // The node reports a shard that is out of range, which is more useful than a trap.
    return shard < 0 || shard > 0xffff_ffff ? 0xffff_ffff : shard >>> 0;
  };
  // A deploy makes this call too, but a node cannot show the message of an exception.
  try {
    checked("", 1);
  } catch (error) {
    throw new Error(`shardOf("", 1) failed: ${error}`, { cause: error });
  }
  return checked;
}
