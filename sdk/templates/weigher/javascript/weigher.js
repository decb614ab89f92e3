// Weighs each shard by its reads, writes and CPU time.

/** @import { Config, ShardReport, WorkloadReport } from "@shardloom/guest/weigher" */

/**
 * @param {ShardReport[]} shards
 * @param {Config} config
 */
export function weigh(shards, config) {
  const writeCost = Number(config["write-cost"] ?? 5);
  if (!(writeCost >= 0)) throw new Error("write-cost must be a number, and not negative");

  /** @param {ShardReport | WorkloadReport} load */
  const cost = (load) => load.readsPerSecond + writeCost * load.writesPerSecond + load.cpuMsPerSecond;

  return shards.map((shard) => {
    const ignored = shard.workloads.find((workload) => workload.name === config.ignore);
    // An idle shard weighs 1. The factor of 100 keeps many idle shards from masking the load.
    return 1 + Math.round(100 * (cost(shard) - (ignored ? cost(ignored) : 0)));
  });
}
