//! The busiest workloads, nodes, shards and keys, and the shard of a key.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::EndpointScope::{Workload, WorkloadInQuery};
use crate::endpoint::{Endpoint, Verb};

/// The number of rows in each list if the request has no limit.
pub const ROWS_DEFAULT: u32 = 10;
/// The highest limit. It keeps the replies between nodes small.
pub const ROWS_MAX: u32 = 200;

/// Returns the current load.
pub const LOAD: Endpoint<LoadQuery, (), TopLoad> = Endpoint::new(
    Verb::Get,
    "/v1/load",
    Reader,
    WorkloadInQuery,
    "List the busiest workloads, nodes and shards; for the `admin` role, also the busiest keys",
);
/// Returns the shard of a key.
pub const KEY_SHARD: Endpoint<KeyShardQuery, (), KeyShard> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/shard",
    Reader,
    Workload,
    "Get the shard that a key maps to",
);

/// Selects a part of the load.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LoadQuery {
    /// Count only this workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// Count only this shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// The number of rows in each list, from 1 to 200. The default is 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// The current load. Each list starts with the busiest row, ranked by CPU time plus 0.1 ms per call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopLoad {
    /// The sum over all selected workloads and shards.
    pub total: CallRates,
    /// The busiest workloads.
    pub workloads: Vec<TopWorkload>,
    /// The busiest nodes.
    pub nodes: Vec<TopNode>,
    /// The busiest shards.
    pub shards: Vec<TopShard>,
    /// The busiest keys, or null if the token's role may not see keys.
    pub keys: Option<Vec<TopKey>>,
    /// The owners that did not report. Their load is missing from all figures.
    pub missing_nodes: Vec<String>,
}

/// Moving averages over about ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CallRates {
    /// Calls per second that changed no state.
    pub reads_per_second: f64,
    /// Calls per second that changed state.
    pub writes_per_second: f64,
    /// The CPU time of handlers, in milliseconds per second.
    pub cpu_ms_per_second: f64,
}

/// The load of a workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopWorkload {
    /// The workload name.
    pub name: String,
    /// The workload's rates.
    #[serde(flatten)]
    pub rates: CallRates,
    /// The size of the workload's state in bytes, including retained events and stored replies.
    pub state_bytes: u64,
    /// The shard that holds the most of that state.
    pub fullest_shard: u32,
    /// The size of the workload's state on that shard, in bytes.
    pub fullest_shard_bytes: u64,
}

/// The load of the shards that a node owns.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopNode {
    /// The node ID.
    pub node: String,
    /// The node's rates.
    #[serde(flatten)]
    pub rates: CallRates,
}

/// The load of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopShard {
    /// The shard number.
    pub shard: u32,
    /// The shard's owner.
    pub owner: Option<String>,
    /// The shard's rates.
    #[serde(flatten)]
    pub rates: CallRates,
    /// The size of the shard's state in bytes, including retained events and stored replies.
    pub state_bytes: u64,
}

/// The load of a key. Each shard tracks 16 keys, including every key with more than a sixteenth of its load.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopKey {
    /// The workload name.
    pub workload: String,
    /// The key, or its first 256 bytes.
    pub key: String,
    /// Whether `key` is only the start of the key.
    pub truncated: bool,
    /// The key's shard.
    pub shard: u32,
    /// Lower bounds of the key's rates.
    #[serde(flatten)]
    pub rates: CallRates,
}

/// The key to look up.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyShardQuery {
    /// The key.
    pub key: String,
}

/// The shard of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeyShard {
    /// The workload name.
    pub workload: String,
    /// The key.
    pub key: String,
    /// The shard number.
    pub shard: u32,
    /// The number of shards in the cluster.
    pub shard_count: u32,
    /// The digest of the workload's shard function, or null for the built-in one.
    pub shard_function: Option<String>,
    /// The shard's owner.
    pub owner: Option<String>,
}
