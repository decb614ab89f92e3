"""Weighs each shard by its reads, writes and CPU time."""

from shardloom_weigher import ShardReport, WorkloadReport


def weigh(shards: list[ShardReport], config: dict[str, str]) -> list[int]:
    write_cost = parse_write_cost(config.get("write-cost", "5"))
    ignore = config.get("ignore")

    def cost(load: ShardReport | WorkloadReport) -> float:
        return load.reads_per_second + write_cost * load.writes_per_second + load.cpu_ms_per_second

    def weight(shard: ShardReport) -> int:
        ignored = sum(cost(workload) for workload in shard.workloads if workload.name == ignore)
        # An idle shard weighs 1. The factor of 100 keeps many idle shards from masking the load.
        return 1 + round(100 * (cost(shard) - ignored))

    return [weight(shard) for shard in shards]


def parse_write_cost(text: str) -> float:
    if not text.replace(".", "", 1).isdecimal():
        raise ValueError("write-cost must be a number, and not negative")
    return float(text)
