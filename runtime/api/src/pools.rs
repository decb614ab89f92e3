//! Pools, and moving a workload between them. They need format level 12.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{Layout, PoolLayout};

use crate::endpoint::EndpointScope::{Cluster, Workload};
use crate::endpoint::{Endpoint, Verb};

const POOL_PATH: &str = "/v1/pools/{name}";

/// Lists the pools, ordered by name.
pub const LIST: Endpoint<(), (), Vec<Pool>> =
    Endpoint::new(Verb::Get, "/v1/pools", Reader, Cluster, "List pools");

/// Creates a pool, and waits a few seconds for its shards to be served. Repeating the request succeeds.
pub const CREATE: Endpoint<(), PoolChange, Pool> =
    Endpoint::new(Verb::Put, POOL_PATH, Admin, Cluster, "Create a pool");

/// Changes a pool. New shards stay empty until a workload is deployed or resharded.
pub const SET: Endpoint<(), PoolChange, Pool> =
    Endpoint::new(Verb::Post, POOL_PATH, Admin, Cluster, "Change a pool's shard count, labels or replicas");

/// Moves a workload's objects to a new layout, which uses all shards of its pools. The workload's writes wait
/// meanwhile. The reshard continues if the client disconnects.
pub const RESHARD: Endpoint<(), ReshardRequest, ReshardReport> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/reshard",
    Admin,
    Workload,
    "Move a workload to a new layout",
);

/// A set of shards that is placed only on nodes with certain labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Pool {
    pub name: String,
    pub shard_count: u32,
    /// The first and the last shard of each range. The first range is the one that the pool was created with.
    pub ranges: Vec<[u32; 2]>,
    /// The labels that a node needs to own or store the shards.
    pub labels: BTreeMap<String, String>,
    /// The number of replicas per shard.
    pub replicas: u32,
    /// Whether `replicas` follows the cluster's setting.
    pub default_replicas: bool,
    /// The active nodes that have the labels.
    pub nodes: Vec<String>,
    /// The number of shards that have a live owner.
    pub shards_owned: u32,
    /// The workloads that can have keys in the pool, each with the number of shards that it uses.
    pub workloads: BTreeMap<String, u32>,
}

/// A field that is omitted keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PoolChange {
    /// The number of shards. It can only grow.
    pub shard_count: Option<u32>,
    /// Replaces all labels.
    pub labels: Option<BTreeMap<String, String>>,
    /// The number of replicas per shard, or 0 to follow the cluster's setting.
    pub replicas: Option<u8>,
}

/// The parts of a layout to change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReshardRequest {
    /// The new rule for pools. Without it, the rule stays.
    pub pools: Option<PoolLayout>,
    /// The SHA-256 digest of a new shard function. Without it, the function stays.
    #[schemars(with = "Option<String>")]
    pub shard_function: Option<Digest>,
    /// Whether to return to the built-in shard function.
    pub built_in_shard_function: bool,
    /// Whether to only report what would move.
    pub dry_run: bool,
    /// Whether to drop the idempotency records that do not fit on the new shards, instead of failing.
    pub drop_idempotency_records: bool,
    /// How long running calls and undelivered messages may delay the copy, in milliseconds. The default is
    /// 5,000.
    pub wait_ms: Option<u32>,
}

/// What a reshard has moved, or would move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReshardReport {
    /// The new layout.
    pub layout: Layout,
    /// Whether the workload already had this layout.
    pub unchanged: bool,
    /// The number of shards in the old layout.
    pub from_shards: u32,
    /// The number of shards in the new layout.
    pub to_shards: u32,
    /// All objects that have values. They are all copied.
    pub objects: u64,
    /// The size of the copy.
    pub bytes: u64,
    /// The objects whose shard changes.
    pub moved_objects: u64,
    /// The part of those whose pool changes.
    pub pool_moves: Vec<PoolMove>,
    /// The size of the rows whose shard changes.
    pub moved_bytes: u64,
    /// The time for which writes waited, in milliseconds. For a dry run, it is an estimate.
    pub pause_ms: u64,
    /// The number of records that `drop_idempotency_records` has dropped.
    pub dropped_records: u64,
}

/// The objects that a reshard moves from one pool to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PoolMove {
    pub from: String,
    pub to: String,
    pub objects: u64,
}
