//! Rebalancing plans: previewing them and applying them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::protocol::leader::PlanId;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::moves::MoveReason;
use crate::string_enum::string_enum;
use crate::weigher::BuiltInWeigher;

/// Previews the moves of a rebalance.
pub const PLAN: Endpoint<PlanQuery, (), Plan> = Endpoint::new(
    Verb::Get,
    "/v1/admin/plan",
    Reader,
    Cluster,
    "Preview rebalancing, optionally with hypothetical nodes or weights",
);
/// Applies a plan.
pub const REBALANCE: Endpoint<(), Order, Ordered> = Endpoint::new(
    Verb::Post,
    "/v1/admin/rebalance",
    Admin,
    Cluster,
    "Apply the given `plan`, or rebalance all shards now if it is omitted",
);

/// Hypothetical changes to simulate.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlanQuery {
    /// Simulate draining these nodes, given as comma-separated IDs.
    pub without: String,
    /// Simulate adding this many nodes.
    pub with_nodes: u32,
    /// Simulate the weigher component with this digest. Requires the `deployer` role.
    #[schemars(with = "Option<String>")]
    pub component: Option<Digest>,
    /// Simulate this built-in weigher instead of a component.
    pub built_in: Option<BuiltInWeigher>,
    /// Simulate the weigher with this configuration, given as a JSON object of strings. Requires the
    /// `deployer` role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
}

string_enum! {
    /// Whether shards move automatically to balance the load.
    Levelling {
        /// Automatic rebalancing is on.
        On = "on",
        /// Automatic rebalancing is paused.
        Paused = "paused",
    }
}

string_enum! {
    /// A hypothetical change that a plan simulates. Such a plan cannot be applied.
    Supposed {
        /// Nodes that do not exist are added.
        MoreNodes = "more-nodes",
        /// Nodes that are not draining are drained.
        FewerNodes = "fewer-nodes",
        /// Different weights are used.
        OtherWeights = "other-weights",
    }
}

/// A rebalancing plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Plan {
    /// The plan ID, used to apply the plan.
    pub plan: String,
    /// The hypothetical change that the plan simulates, if any.
    pub supposes: Option<Supposed>,
    /// The reason that the plan cannot be applied, if any.
    pub why_not: Option<String>,
    /// Whether automatic rebalancing is on or paused.
    pub levelling: Levelling,
    /// The number of shards that would move, but are in cooldown after a recent move.
    pub resting: u32,
    /// The number of moves in progress.
    pub under_way: u32,
    /// The allowed deviation from a node's fair share, in percent.
    pub balance_threshold: Option<u32>,
    /// The number of replicas to copy.
    pub copies: usize,
    /// The total bytes to copy, excluding moves of unknown size.
    pub copy_bytes: u64,
    /// The number of moves of unknown size.
    pub unknown_sizes: usize,
    /// The busiest node's current load, as a multiple of its fair share.
    pub busiest_before: Option<f64>,
    /// The busiest node's projected load, as a multiple of its fair share.
    pub busiest_after: Option<f64>,
    /// The planned moves.
    pub moves: Vec<PlannedMove>,
    /// Each node's current and projected load.
    pub nodes: Vec<NodeOutlook>,
}

/// A planned shard move.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PlannedMove {
    /// The shard number.
    pub shard: u32,
    /// The shard's pool.
    pub pool: String,
    /// The current owner.
    pub from: Option<String>,
    /// The target owner.
    pub to: String,
    /// The nodes that would gain a replica.
    pub gains: Vec<String>,
    /// The nodes that would lose a replica.
    pub loses: Vec<String>,
    /// The reason code.
    pub reason: MoveReason,
    /// A human-readable reason.
    pub why: String,
    /// The number of bytes to copy, if known.
    pub copy_bytes: Option<u64>,
}

/// A node's current and projected load.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeOutlook {
    /// The node ID. Simulated nodes have names such as `new-1`.
    pub node: String,
    /// Whether the node is simulated.
    pub supposed: bool,
    /// The node's capacity, relative to other nodes.
    pub capacity: u32,
    /// The current load.
    pub before: Carried,
    /// The projected load.
    pub after: Carried,
}

/// A node's load.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Carried {
    /// The number of shards that the node owns.
    pub owned: u32,
    /// The total weight of the shards that the node owns.
    pub owned_weight: u64,
    /// The number of shard replicas on the node.
    pub held: u32,
    /// The total weight of the shard replicas on the node.
    pub held_weight: u64,
    /// The owned weight, as a multiple of the node's fair share by capacity.
    pub load: Option<f64>,
}

/// A request to rebalance.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Order {
    /// The ID of a previewed plan. If omitted, all shards are rebalanced now.
    #[schemars(with = "Option<String>")]
    pub plan: Option<PlanId>,
}

/// An accepted request to rebalance.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Ordered {
    /// The plan ID.
    pub plan: String,
    /// The number of shards that the plan moves.
    pub moves: u32,
}
