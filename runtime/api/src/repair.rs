//! Recovery of shards that have lost too many replicas.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};

/// Lists damaged shards.
pub const DAMAGED: Endpoint<(), (), Vec<Damage>> = Endpoint::new(
    Verb::Get,
    "/v1/admin/repair/shards",
    Reader,
    Cluster,
    "List shards that have lost too many replicas",
);
/// Recovers damaged shards from their surviving replicas.
pub const REPAIR: Endpoint<(), Repair, Vec<Damage>> = Endpoint::new(
    Verb::Post,
    "/v1/admin/repair/shards",
    Admin,
    Cluster,
    "Recover shards from their surviving replicas, accepting data loss",
);

/// A request to repair shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Repair {
    /// The shards to repair. Defaults to all damaged shards.
    pub shards: Vec<u32>,
    /// Accept the loss of writes that were stored only on the lost replicas. Required for any repair.
    pub accept_data_loss: bool,
    /// Allow shards with no surviving replica to restart empty.
    pub accept_empty: bool,
}

/// A shard that has lost too many replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Damage {
    /// The shard number.
    pub shard: u32,
    /// The shard's last owner.
    pub owner: Option<String>,
    /// The nodes assigned as replicas.
    pub replicas: Vec<String>,
    /// The surviving replicas.
    pub survivors: Vec<Survivor>,
    /// The unreachable nodes. No data is lost if they come back.
    pub down: Vec<Place>,
    /// A description of the data that may be lost.
    pub may_be_lost: String,
    /// Whether no replica is left, so that a repair recreates the shard without data.
    pub empty: bool,
}

/// A surviving replica.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Survivor {
    /// The node that stores the replica.
    pub node: String,
    /// The epoch of the replica's last log entry.
    pub epoch: u64,
    /// The position of the replica's last log entry.
    pub position: u64,
}

/// An unreachable node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Place {
    /// The node ID.
    pub node: String,
    /// The node's last known address for client requests.
    pub http: String,
}
