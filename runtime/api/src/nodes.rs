//! Cluster members, and the admin operations on them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};

use crate::endpoint::EndpointScope::{Cluster, Shared};
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::string_enum;

/// Lists the members.
pub const NODES: Endpoint<(), (), Vec<Node>> =
    Endpoint::new(Verb::Get, "/v1/nodes", Reader, Cluster, "List nodes");
/// Lists the members' addresses.
pub const ADDRESSES: Endpoint<(), (), Vec<Address>> =
    Endpoint::new(Verb::Get, "/v1/endpoints", Reader, Shared, "List the addresses of all nodes");
/// Admits a pending node, or reactivates a drained one.
pub const ADD: Endpoint<(), (), ChangedNode> =
    Endpoint::new(Verb::Post, "/v1/admin/nodes/{id}/add", Admin, Cluster, "Admit a pending node");
/// Moves all shards and replicas off a node.
pub const DRAIN: Endpoint<(), (), ChangedNode> =
    Endpoint::new(Verb::Post, "/v1/admin/nodes/{id}/drain", Admin, Cluster, "Drain a node");
/// Removes a node permanently.
pub const REMOVE: Endpoint<Removal, (), ChangedNode> = Endpoint::new(
    Verb::Post,
    "/v1/admin/nodes/{id}/remove",
    Admin,
    Cluster,
    "Remove a node from the cluster",
);
/// Prevents a node from owning shards.
pub const QUARANTINE: Endpoint<(), Quarantine, ChangedNode> = Endpoint::new(
    Verb::Post,
    "/v1/admin/nodes/{id}/quarantine",
    Admin,
    Cluster,
    "Quarantine a node: it keeps its replicas and its vote, but cannot own shards",
);
/// Ends a node's quarantine.
pub const RELEASE: Endpoint<(), (), ChangedNode> = Endpoint::new(
    Verb::Post,
    "/v1/admin/nodes/{id}/release",
    Admin,
    Cluster,
    "Release a node from quarantine",
);
/// Transfers leadership to another node.
pub const STEP_DOWN: Endpoint<(), (), SteppedDown> =
    Endpoint::new(Verb::Post, "/v1/admin/step-down", Admin, Cluster, "Make the leader step down");

string_enum! {
    /// The state of a node.
    NodeState {
        /// The node is renewing its lease.
        Live = "live",
        /// The node is unreachable: it has stopped renewing its lease.
        Silent = "silent",
        /// The node is handing over its shards and replicas.
        Draining = "draining",
        /// The node is renewing its lease, but may not own shards until it is released.
        Quarantined = "quarantined",
        /// The node is waiting to be admitted.
        Pending = "pending",
        /// The node is no longer a member.
        Removed = "removed",
    }
}

string_enum! {
    /// A node's role in the Raft group.
    NodeRole {
        /// The node leads the group.
        Leader = "leader",
        /// The node votes.
        Voter = "voter",
        /// The node replicates the log without voting.
        Learner = "learner",
    }
}

/// A cluster member.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Node {
    /// The node ID.
    pub id: String,
    /// The node's display name.
    pub name: String,
    /// The node's state.
    pub state: NodeState,
    /// The node's role in the Raft group.
    pub role: NodeRole,
    /// The address for client requests.
    pub http: String,
    /// The address for traffic between nodes.
    pub peer: String,
    /// The node's zone. A shard's replicas are spread across zones.
    pub zone: String,
    /// The node's capacity, relative to other nodes.
    pub capacity: u32,
    /// The node's labels.
    pub labels: BTreeMap<String, String>,
    /// The quarantine reason, if the node is quarantined.
    pub quarantine: Option<String>,
    /// Labels that workloads require of shard owners and that this node lacks.
    pub lacks_labels: Vec<String>,
    /// Whether the node is fully drained. Not reported by builds older than format level 3.
    pub drained: Option<bool>,
    /// The fault tolerance that would be lost by draining or removing the node, if any.
    pub removal_warning: Option<String>,
    /// The number of shards that the node owns.
    pub shards_owned: u32,
    /// The number of shard replicas on the node.
    pub shards_held: u32,
    /// The node's build, if known.
    pub build: Option<Build>,
}

impl Node {
    /// Returns whether the node is drained and can be stopped: it has no shards, no replicas and no vote.
    pub fn is_drained(&self) -> bool {
        let holds_nothing = self.shards_owned == 0 && self.shards_held == 0 && self.role == NodeRole::Learner;
        self.drained.unwrap_or(self.state == NodeState::Draining && holds_nothing)
    }
}

/// The build of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Build {
    /// The software version, if reported.
    pub version: Option<String>,
    /// The highest format level that the build supports.
    pub formats: u32,
}

/// An address of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Address {
    /// The node ID.
    pub node: String,
    /// The address type: `http`, `peer` or `gossip`.
    pub name: String,
    /// Host and port.
    pub address: String,
}

/// The result of a membership change.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChangedNode {
    /// The node ID.
    pub id: String,
    /// The node's state.
    pub state: NodeState,
}

/// Options for removing a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Removal {
    /// Remove the node even if a shard loses its last replicas.
    pub force: bool,
}

/// A request to quarantine a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Quarantine {
    /// The reason, shown by `shardloom nodes` and in the audit log.
    pub reason: Option<String>,
}

/// The result of a leadership transfer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SteppedDown {
    /// The new leader.
    pub leader: Option<String>,
}
