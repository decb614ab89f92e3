"""The input of a weigher.

Rates are moving averages. A write is a call that changes state, and a read is any other call. The defaults
keep tests short.
"""

from dataclasses import dataclass, field


@dataclass
class WorkloadReport:
    """The load that one workload puts on one shard."""

    name: str
    reads_per_second: float = 0.0
    writes_per_second: float = 0.0
    #: The CPU time of the workload's handlers, in milliseconds per second.
    cpu_ms_per_second: float = 0.0
    #: The size of the workload's keys and values on the shard.
    state_bytes: int = 0


@dataclass
class ShardReport:
    """The load on one shard, in total and by workload."""

    shard: int
    reads_per_second: float = 0.0
    writes_per_second: float = 0.0
    #: The CPU time of all handlers, in milliseconds per second.
    cpu_ms_per_second: float = 0.0
    #: The size of all keys and values on the shard.
    state_bytes: int = 0
    #: The number of requests that are queued for the shard.
    queue_depth: int = 0
    #: The shard's current weight.
    weight: int = 1
    #: The workloads with load or state on the shard, sorted by name. If there are many, the smallest count
    #: only in the totals.
    workloads: list[WorkloadReport] = field(default_factory=list)
