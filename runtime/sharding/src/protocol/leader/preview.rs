//! Types for previewing and executing plans.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ParseIdError, ShardId};
use crate::plan::{NodeBalance, PlannedChange, Reason};

use super::super::control::ShardControl;

/// Maximum number of additional nodes that a plan may simulate. More would no longer be a matter of
/// rebalancing.
pub const SIMULATED_NODES_MAX: u32 = 64;

/// Identifies a plan: a digest of its map and its moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PlanId(NodeId);

impl PlanId {
    /// Computes the ID of the plan `planned_changes` on the map in `control`.
    pub fn new(control: &ShardControl, planned_changes: &[PlannedChange]) -> PlanId {
        let mut digest = Digest::from_map(control);
        for PlannedChange { change, .. } in planned_changes {
            digest.add(u64::from(change.shard.0));
            digest.add(change.base.0);
            digest.add(change.owner.0);
            for replica in &change.replicas {
                digest.add(replica.node.0);
                digest.add(replica.disk.0);
            }
        }
        PlanId(NodeId(digest.finish()))
    }
}

impl FromStr for PlanId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<PlanId, ParseIdError> {
        text.parse().map(PlanId)
    }
}

impl fmt::Display for PlanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns a digest of the committed and pending epochs of all shards.
pub(super) fn map_digest(control: &ShardControl) -> u64 {
    Digest::from_map(control).finish()
}

/// FNV-1a over 64-bit words, with a final mix. It lets operators tell plans apart. Safety does not depend on
/// it.
struct Digest(u64);

impl Digest {
    fn from_map(control: &ShardControl) -> Digest {
        let mut digest = Digest(0xcbf2_9ce4_8422_2325);
        for shard in control.committed().shards() {
            digest.add(control.committed().epoch(shard).0);
        }
        for (shard, pending) in control.pending_proposals() {
            digest.add(u64::from(shard.0));
            digest.add(pending.epoch.0);
        }
        digest
    }

    fn add(&mut self, word: u64) {
        for byte in word.to_le_bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }

    fn finish(self) -> u64 {
        (self.0 ^ (self.0 >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

/// A request to preview a plan. Without assumptions, the plan is for the cluster as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewRequest {
    /// Nodes that are assumed to be draining.
    pub without: Vec<NodeId>,
    /// The number of empty nodes of average capacity that are assumed to have joined.
    pub with_nodes: u32,
    /// The assumed weights, one per shard.
    pub weights: Option<Vec<u32>>,
}

impl PreviewRequest {
    /// Returns the first assumption, if there is one.
    pub(super) fn assumption(&self) -> Option<PlanAssumption> {
        if self.with_nodes > 0 {
            Some(PlanAssumption::MoreNodes)
        } else if !self.without.is_empty() {
            Some(PlanAssumption::FewerNodes)
        } else {
            self.weights.as_ref().map(|_| PlanAssumption::OtherWeights)
        }
    }
}

/// An assumption that makes a plan hypothetical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PlanAssumption {
    /// Additional nodes have joined.
    #[error(
        "the plan assumes nodes that have not joined: add them, and the leader will move shards to them \
         automatically"
    )]
    MoreNodes,
    /// Some nodes are drained.
    #[error("the plan excludes nodes that are not draining: drain them with `shardloom node drain`")]
    FewerNodes,
    /// A different weigher has set the weights.
    #[error(
        "the plan uses shard weights from a weigher that is not active: activate that weigher with \
         `shardloom weigher set`"
    )]
    OtherWeights,
}

/// Whether the leader rebalances automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebalancingMode {
    #[default]
    On,
    /// The leader rebalances only on request.
    Paused,
}

/// A plan as presented to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanPreview {
    pub id: PlanId,
    /// The plan's assumption, if any. Such a plan cannot be executed.
    pub assumption: Option<PlanAssumption>,
    /// The moves, in shard order.
    pub moves: Vec<PlannedMove>,
    /// All nodes, including simulated ones.
    pub nodes: Vec<NodeForecast>,
    /// The number of moves that are already running or requested. The plan starts from the map that they
    /// produce, and does not list them.
    pub in_progress: u32,
    /// The number of shards that are excluded from rebalancing because they moved recently.
    pub cooling_down: u32,
    /// Whether the leader would execute the plan automatically.
    pub rebalancing: RebalancingMode,
}

/// The planned change to one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    pub shard: ShardId,
    /// The current owner.
    pub from: Option<NodeId>,
    /// The future owner.
    pub to: NodeId,
    /// The nodes that gain a replica, to which data is copied.
    pub gains: Vec<NodeId>,
    /// The nodes that lose a replica.
    pub loses: Vec<NodeId>,
    pub reason: Reason,
}

/// A node's load before and after the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeForecast {
    pub node: NodeId,
    /// The node's number, starting at 1, if it is simulated.
    pub simulated: Option<u32>,
    /// The load once the changes in progress are complete.
    pub before: NodeBalance,
    /// The load after the plan.
    pub after: NodeBalance,
}

/// An operator's request to move shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebalanceOrder {
    /// Execute a plan that the leader has previewed.
    Plan(PlanId),
    /// Rebalance now, ignoring the threshold and the cooldown.
    Now,
}

/// A plan that the leader has accepted for execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedPlan {
    pub id: PlanId,
    /// The number of shards that the plan moves.
    pub moves: u32,
}

/// The reason why the leader declined to create or execute a plan. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PlanRejection {
    /// Another node is the leader, or there is none.
    #[error("this node is not the leader")]
    NotLeader,
    /// There is no such member.
    #[error("no node {0} in this cluster: list nodes with `shardloom nodes`")]
    UnknownNode(NodeId),
    /// Too many nodes are simulated.
    #[error("a plan can simulate at most {SIMULATED_NODES_MAX} additional nodes")]
    TooManyNodes,
    /// The number of weights differs from the number of shards.
    #[error("the number of weights does not match the number of shards")]
    WrongWeights,
    /// The leader does not know the plan.
    #[error(
        "plan {0} not found: only recent plans are retained, and they are lost when the leader changes. Run \
         `shardloom plan` again"
    )]
    UnknownPlan(PlanId),
    /// The plan relies on assumptions.
    #[error("plan {0} cannot be executed because {1}")]
    Hypothetical(PlanId, PlanAssumption),
    /// The map has changed since the plan was made, or a node cannot accept the shards that the plan assigns
    /// to it.
    #[error(
        "the shard map or the status of a node has changed since plan {0} was created; run `shardloom plan` \
         again"
    )]
    MapChanged(PlanId),
}
