//! Explains a shard's placement and, if it is not being served, the cause.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::entry_time::Entry;
use crate::nodes::NodeState;
use crate::shards::ShardState;
use crate::string_enum::string_enum;

/// Explains a shard's placement.
pub const WHY: Endpoint<(), (), Why> =
    Endpoint::new(Verb::Get, "/v1/shards/{shard}/why", Reader, Cluster, "Explain a shard's placement");

/// A shard's current placement and its history.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Why {
    /// The shard number.
    pub shard: u32,
    /// The shard's pool.
    pub pool: String,

    /// The shard's availability.
    pub state: ShardState,
    /// The shard's owner.
    pub owner: Option<String>,
    /// The shard's epoch.
    pub epoch: u64,
    /// The shard's weight.
    pub weight: u32,
    /// The target number of replicas.
    pub replicas_wanted: u32,
    /// The current replicas.
    pub replicas: Vec<Replica>,
    /// The live nodes.
    pub live_nodes: Vec<String>,
    /// The placement change in progress, if any.
    pub pending: Option<Proposed>,
    /// The cause and suggested action, if the shard is not being served.
    pub not_served: Option<String>,
    /// Descriptions of the live nodes that cannot run a deployed workload. They own shards only if no other
    /// node can run more workloads.
    pub missing_components: Vec<String>,
    /// Recent placement changes, oldest first.
    pub history: Vec<ShardChange>,
}

/// A replica and the node that stores it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "PlacedReplica")]
pub struct Replica {
    /// The node ID.
    pub node: String,
    /// Whether the node owns the shard.
    pub owner: bool,
    /// The node's state, if it is a cluster member.
    pub state: Option<NodeState>,
    /// The quarantine reason, if the node is quarantined.
    pub quarantine: Option<String>,
    /// Labels that workloads require of shard owners and that this node lacks.
    pub lacks_labels: Option<Vec<String>>,
    /// The node's zone.
    pub zone: Option<String>,
    /// The node's capacity, relative to other nodes.
    pub capacity: Option<u32>,
    /// The total weight of the shards that the node owns.
    pub weight_owned: u64,
}

/// A placement change that is not committed yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProposedChange")]
pub struct Proposed {
    /// The proposed epoch.
    pub epoch: u64,
    /// The proposed owner.
    pub owner: Option<String>,
    /// The proposed replicas.
    pub replicas: Vec<String>,
    /// The reasons for the change.
    pub reasons: Vec<Reason>,
}

/// A change of owner or replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShardChange {
    /// The Raft log entry that committed the change.
    #[serde(flatten)]
    pub entry: Entry,
    /// The shard's epoch after the change.
    pub epoch: u64,
    /// The previous owner.
    pub from: Option<String>,
    /// The new owner.
    pub to: Option<String>,
    /// The nodes that gained a replica.
    pub gained: Vec<String>,
    /// The nodes that lost a replica.
    pub lost: Vec<String>,
    /// The reasons for the change.
    pub reasons: Vec<Reason>,
}

/// A reason for a placement change.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ShardChangeReason")]
pub struct Reason {
    /// The reason code.
    pub reason: ShardReason,
    /// The node that the reason refers to.
    pub node: Option<String>,
    /// A human-readable reason.
    pub text: String,
}

string_enum! {
    /// The reason that a shard's owner or replicas changed.
    ShardReason {
        /// The shard had no owner before.
        First = "first",
        /// An operator repaired the shard, accepting data loss.
        Repaired = "repaired",
        /// A node was removed from the cluster.
        Removed = "removed",
        /// A node was being drained.
        Draining = "draining",
        /// A node lost its lease.
        Silent = "silent",
        /// A node was about to shut down.
        Leaving = "leaving",
        /// A node's disk was full.
        Full = "full",
        /// A node came back with a different disk.
        NewDisk = "new-disk",
        /// A new node had no shards yet.
        Newcomer = "newcomer",
        /// The shard had too few replicas.
        TooFew = "too-few",
        /// The shard had too many replicas.
        TooMany = "too-many",
        /// The load was rebalanced across nodes and zones.
        Levelled = "levelled",
        /// The owner restarted, or the previous change stalled.
        Anew = "anew",
        /// A node was quarantined.
        Quarantined = "quarantined",
        /// A node lacked a label that a workload requires.
        LabelMissing = "label-missing",
        /// A node had not compiled the component of a deployed workload.
        ComponentMissing = "component-missing",
    }
}
