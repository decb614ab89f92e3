// The input of a weigher. Rates are moving averages. A write is a call that changes state, and a read is any other call.

/** The load that one workload puts on one shard. */
export interface WorkloadReport {
  /** The workload's name. */
  readonly name: string;
  readonly readsPerSecond: number;
  readonly writesPerSecond: number;
  /** The CPU time of the workload's handlers, in milliseconds per second. */
  readonly cpuMsPerSecond: number;
  /** The size of the workload's keys and values on the shard. */
  readonly stateBytes: number;
}

/** The load on one shard, in total and by workload. */
export interface ShardReport {
  /** The shard number. */
  readonly shard: number;
  /** The name of the shard's pool. It is only set if the word `pool` occurs in the weigher's code. */
  readonly pool: string;
  readonly readsPerSecond: number;
  readonly writesPerSecond: number;
  /** The CPU time of all handlers, in milliseconds per second. */
  readonly cpuMsPerSecond: number;
  /** The size of all keys and values on the shard. */
  readonly stateBytes: number;
  /** The number of requests that are queued for the shard. */
  readonly queueDepth: number;
  /** The shard's current weight. */
  readonly weight: number;
  /** The workloads with load or state on the shard, sorted by name. If there are many, the smallest count only in the totals. */
  readonly workloads: readonly WorkloadReport[];
}

/** The pairs given to `shardloom weigher set --config`. */
export type Config = Readonly<Record<string, string>>;
