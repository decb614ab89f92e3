//! A summary of the cluster's status.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;
use shardloom_sharding::pools::Pools;

use crate::certificates::Rotation;
use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::entry_time::Since;
use crate::fences::Fences;
use crate::moves::Moves;
use crate::nodes::Node;
use crate::operations::OperationSummary;
use crate::plan::Levelling;
use crate::pools::Pool;
use crate::string_enum::string_enum;
use crate::tolerance::FaultTolerance;

/// Returns the cluster status.
pub const STATUS: Endpoint<(), (), Status> =
    Endpoint::new(Verb::Get, "/v1/status", Reader, Cluster, "Get cluster status");

string_enum! {
    /// The overall health of a cluster.
    Health {
        /// The node knows of no problems.
        Ok = "ok",
        /// All shards are served, but a node is down or is rebuilding damaged state.
        Degraded = "degraded",
        /// Calls are failing, on some or all shards.
        Down = "down",
    }
}

/// The status of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Status {
    /// The cluster ID.
    pub cluster_id: String,
    /// The overall health of the cluster.
    pub health: Health,
    /// The newest epoch.
    pub epoch: u64,
    /// The leader's term.
    pub term: u64,
    /// The Raft leader.
    pub leader: Option<String>,
    /// Seconds since the responding node last saw a leader elected.
    pub last_election_seconds_ago: Option<u64>,
    /// The software version of the responding node.
    pub version: String,
    /// The responding node.
    pub answered_by: Option<String>,
    /// The current and supported format levels.
    pub formats: Option<Formats>,
    /// The total number of shards.
    pub shard_count: u32,
    /// The pools, ordered by name.
    pub pools: Vec<Pool>,

    /// The target number of replicas per shard.
    pub replicas: u32,
    /// The number of replicas per shard that is possible with the current nodes.
    pub replicas_possible: Option<u32>,
    /// The failures that the cluster can survive.
    pub fault_tolerance: Option<FaultTolerance>,
    /// Whether automatic rebalancing is on or paused.
    pub levelling: Levelling,
    /// The progress of shard moves.
    pub moves: Moves,
    /// The certificate rotation in progress, if any.
    pub certificate_rotation: Option<Rotation>,
    /// All cluster members.
    pub nodes: Vec<Node>,
    /// Shard counts by availability.
    pub shards: ShardTotals,
    /// The number of deployed workloads.
    pub workloads: usize,
    /// The active canaries.
    pub canaries: Vec<Canary>,
    /// The running backups, restores and conversions to objects.
    pub operations: Vec<OperationSummary>,
    /// The write fences in force.
    pub fences: Fences,
    /// When the last backup of all shards was stored, in milliseconds since the Unix epoch.
    pub last_backup_unix_ms: Option<u64>,
    /// Warnings for operators, most severe first.
    pub warnings: Vec<String>,
    /// Suggested commands for resolving the warnings.
    pub remedies: Vec<Remedy>,
}

/// A suggested command for resolving a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Remedy {
    /// The zero-based index into `warnings`.
    pub warning: usize,
    /// The command to run.
    pub command: String,
}

/// The current and supported format levels.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Formats {
    /// The cluster's current format level.
    pub level: u32,
    /// The highest format level that the responding node supports.
    pub readable: u32,
    /// Descriptions of the nodes that block an upgrade to the `readable` level.
    pub waits_for: Vec<String>,
}

/// Shard counts by availability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShardTotals {
    /// The total number of shards.
    pub total: u32,
    /// The number of available shards.
    pub served: u32,
    /// The number of unavailable shards.
    pub unavailable: u32,
    /// The number of shards with fewer intact replicas than configured.
    pub under_replicated: u32,
}

impl ShardTotals {
    pub fn all_served(&self) -> bool {
        self.total > 0 && self.served == self.total
    }
}

/// A version that runs on a percentage of the shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Canary {
    /// The workload name.
    pub workload: String,
    /// The canary's version number.
    pub version: u64,
    /// The requested percentage of shards, such as `5%`.
    pub share: String,
    /// The number of shards that run the canary.
    pub shards: usize,
    /// The time of the deploy.
    #[serde(flatten)]
    pub since: Since,
}

impl Status {
    /// Rebuilds the cluster's pools. A node of the previous release lists none.
    pub fn pool_table(&self) -> Pools {
        if self.pools.is_empty() {
            return Pools::new(self.shard_count);
        }
        let ranges = self.pools.iter().flat_map(|pool| pool.ranges.iter().map(move |range| (*range, pool)));
        let mut pools = Pools::default();
        for ([first, last], listed) in BTreeMap::from_iter(ranges) {
            let pool = pools.append(&listed.name, last.saturating_sub(first) + 1);
            pool.labels.clone_from(&listed.labels);
            pool.replicas = u8::try_from(listed.replicas).ok().filter(|_| !listed.default_replicas);
        }
        pools
    }
}
