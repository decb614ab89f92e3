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
    // Idle shards weigh 1, so that they are spread evenly too.
    return 1 + Math.round(cost(shard) - (ignored ? cost(ignored) : 0));
  });
}
