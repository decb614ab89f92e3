//! The load reports that owners send to weighers and operators.

use std::iter::Sum;
use std::ops::Add;

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

/// The CPU time that a call costs outside its shard task: parsing, routing, replication and the reply.
const CALL_OVERHEAD_MS: f64 = 0.1;

/// Smoothed rates of calls and CPU time. A write is a call that appended to the shard log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadRates {
    pub reads_per_second: f64,
    pub writes_per_second: f64,
    pub cpu_ms_per_second: f64,
}

impl LoadRates {
    pub fn calls_per_second(self) -> f64 {
        self.reads_per_second + self.writes_per_second
    }

    /// Estimates the owner's total CPU time in milliseconds per second. Rankings use this one figure.
    pub fn cost(self) -> f64 {
        self.cpu_ms_per_second + CALL_OVERHEAD_MS * self.calls_per_second()
    }

    #[must_use]
    pub fn scaled(self, factor: f64) -> LoadRates {
        LoadRates {
            reads_per_second: self.reads_per_second * factor,
            writes_per_second: self.writes_per_second * factor,
            cpu_ms_per_second: self.cpu_ms_per_second * factor,
        }
    }
}

impl Add for LoadRates {
    type Output = LoadRates;

    fn add(self, other: LoadRates) -> LoadRates {
        LoadRates {
            reads_per_second: self.reads_per_second + other.reads_per_second,
            writes_per_second: self.writes_per_second + other.writes_per_second,
            cpu_ms_per_second: self.cpu_ms_per_second + other.cpu_ms_per_second,
        }
    }
}

impl Sum for LoadRates {
    fn sum<I: Iterator<Item = LoadRates>>(rates: I) -> LoadRates {
        rates.fold(LoadRates::default(), Add::add)
    }
}

/// The load on one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    pub shard: ShardId,
    pub rates: LoadRates,
    pub queue_depth: u32,
    pub state_bytes: u64,
    /// Sorted by name. The totals above also include any workloads that were left out.
    pub workloads: Vec<WorkloadReport>,
}

/// The load of one workload, on one shard or on several.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkloadReport {
    pub name: String,
    pub rates: LoadRates,
    pub state_bytes: u64,
}

/// The load of one key. The rates are lower bounds, because a key is counted only while it is tracked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyReport {
    pub workload: String,
    pub key: String,
    /// Whether `key` is only the start of a long key.
    pub is_truncated: bool,
    pub shard: ShardId,
    pub rates: LoadRates,
}

/// Selects the contents of a [`LoadSummary`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SummaryRequest {
    pub workload: Option<String>,
    pub shard: Option<ShardId>,
    pub shards_max: u32,
    pub keys_max: u32,
}

/// The busiest parts of the shards that one node owns.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadSummary {
    /// Every workload that has load or state, with the size of its state on its fullest shard.
    pub workloads: Vec<(WorkloadReport, ShardSize)>,
    /// Busiest first, without their workloads.
    pub shards: Vec<ShardReport>,
    /// Busiest first.
    pub keys: Vec<KeyReport>,
}

/// The size of a workload's state on one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSize {
    pub shard: ShardId,
    pub bytes: u64,
}
