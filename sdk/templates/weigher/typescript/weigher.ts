// Weighs each shard by its reads, writes and CPU time.

import type { Config, ShardReport, WorkloadReport } from "@shardloom/guest/weigher";

export function weigh(shards: ShardReport[], config: Config): number[] {
  const writeCost = Number(config["write-cost"] ?? 5);
  if (!(writeCost >= 0)) throw new Error("write-cost must be a number, and not negative");

  const cost = (load: ShardReport | WorkloadReport) =>
    load.readsPerSecond + writeCost * load.writesPerSecond + load.cpuMsPerSecond;

  return shards.map((shard) => {
    const ignored = shard.workloads.find((workload) => workload.name === config.ignore);
    // An idle shard weighs 1. The factor of 100 keeps many idle shards from masking the load.
    return 1 + Math.round(100 * (cost(shard) - (ignored ? cost(ignored) : 0)));
  });
}
