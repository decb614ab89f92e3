// Adapts a project's `weigh` to the `shard-weigher-v2` world.

import { requireDeterminism } from "./determinism.js";

/** @import { Config, ShardReport } from "../weigher.js" */

const WEIGHT_MAX = 1_000_000_000;

/**
 * @param {(shards: ShardReport[], config: Config) => number[]} weigh
 * @param {(shard: number) => string} [poolOf] The host's function, if the weigher reads pools.
 * @returns {(shards: ShardReport[], config: [string, string][]) => number[]}
 */
export function adapt(weigh, poolOf) {
  requireDeterminism();
  return (shards, config) => {
    try {
      for (const shard of shards) {
        narrow(shard);
        if (poolOf) Object.assign(shard, { pool: poolOf(shard.shard) });
        shard.workloads.forEach(narrow);
      }
      const weights = weigh(shards, Object.fromEntries(config));
      if (typeof weights?.length !== "number") throw new TypeError("weigh must return an array of numbers");
      return Array.from(weights, rounded);
    } catch (error) {
      // A thrown string becomes the error case of the result.
      throw error instanceof Error && error.name === "Error" ? error.message : String(error);
    }
  };
}

/**
 * QuickJS passes a 64-bit integer as a BigInt, which cannot be mixed with the other numbers.
 *
 * @param {{ stateBytes: number | bigint }} report
 */
function narrow(report) {
  report.stateBytes = Number(report.stateBytes);
}

/**
 * @param {number} weight
 * @param {number} index
 */
function rounded(weight, index) {
  if (typeof weight === "number" && weight >= 0 && weight <= WEIGHT_MAX) return Math.round(weight) >>> 0;
  throw new Error(`the weight at index ${index} is ${weight}; it must be a number from 0 to ${WEIGHT_MAX}`);
}
