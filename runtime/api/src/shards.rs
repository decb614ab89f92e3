//! Shards, with their owners and status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::string_enum;

/// Lists the shards.
pub const SHARDS: Endpoint<ShardQuery, (), Vec<Shard>> =
    Endpoint::new(Verb::Get, "/v1/shards", Reader, Cluster, "List shards with their owners and replicas");

/// Filters for listing shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ShardQuery {
    /// Return only this many of the busiest shards, and include their load.
    pub busiest: Option<usize>,
}

string_enum! {
    /// A shard's availability.
    ShardState {
        /// The owner is serving the shard.
        Served = "served",
        /// The shard is being handed over, or its new owner is recovering it.
        Resharding = "resharding",
        /// The shard cannot be served.
        Unavailable = "unavailable",
    }
}

/// A shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Shard {
    /// The shard number.
    pub shard: u32,
    /// The shard's pool.
    pub pool: String,

    /// The shard's owner.
    pub owner: Option<String>,
    /// The nodes that store the shard's log.
    pub replicas: Vec<String>,
    /// The shard's epoch.
    pub epoch: u64,
    /// The shard's availability.
    pub state: ShardState,
    /// The shard's weight.
    pub weight: u32,
    /// The shard's load. Included only with `busiest`.
    #[serde(flatten)]
    pub load: Option<Load>,
}

/// The load of a shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Load {
    /// The CPU time of handlers, in milliseconds per second.
    pub busy_ms_per_second: f64,
    /// Calls per second.
    pub calls_per_second: f64,
    /// The number of queued calls.
    pub queue_depth: u32,
    /// The size of the shard's state, in bytes.
    pub state_bytes: u64,
    /// Whether the owner reported the load. If false, all load fields are 0.
    pub load_told: bool,
}
