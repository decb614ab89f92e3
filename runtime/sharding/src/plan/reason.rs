//! The reasons for planned changes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::MemberStatus;
use super::draft::{PlacementChange, PlanStep, ShardPlacement};
use super::peers::{NO_PEER, Peers};
use crate::change::Change;
use crate::ids::NodeId;

/// A planned change and its reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub change: Change,
    /// The reason without which the shard would stay unchanged.
    pub reason: Reason,
}

/// The reason for a shard's change. Variants are encoded by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reason {
    /// The shard has never had an owner.
    New,
    /// This node, which holds the shard, is unreachable, is considered lost, or has a different disk.
    NodeLost(NodeId),
    /// This node, which holds the shard, is draining.
    NodeDrains(NodeId),
    /// This node, which owns the shard, has a full disk.
    DiskFull(NodeId),
    TooFewReplicas,
    TooManyReplicas,
    /// Two of the shard's replicas share a zone unnecessarily.
    SpreadsZones,
    /// This node, which receives the shard, is still empty.
    Newcomer(NodeId),
    /// Some nodes hold more than their share of all replicas, by size and count.
    LevelsReplicas,
    /// Some nodes own more than their share of all shards, by weight.
    LevelsOwners,
    /// This node, which owns the shard, is quarantined.
    NodeQuarantined(NodeId),
    /// This node, which owns the shard, lacks a label that a workload requires.
    LabelMissing(NodeId),
}

impl Reason {
    /// Whether the change only improves balance. Other changes restore owners and replicas.
    pub fn is_rebalancing(self) -> bool {
        matches!(
            self,
            Reason::SpreadsZones | Reason::Newcomer(_) | Reason::LevelsReplicas | Reason::LevelsOwners
        )
    }

    /// Whether the shard has fewer replicas than configured until the change is committed.
    pub(crate) fn restores_replica(self) -> bool {
        self.priority() == 0
    }

    /// Returns the order in which queued moves start, lowest first: missing replicas, other repairs,
    /// rebalancing.
    pub(crate) fn priority(self) -> u8 {
        match self {
            Reason::New | Reason::NodeLost(_) | Reason::TooFewReplicas => 0,
            Reason::NodeDrains(_)
            | Reason::DiskFull(_)
            | Reason::TooManyReplicas
            | Reason::SpreadsZones
            | Reason::NodeQuarantined(_)
            | Reason::LabelMissing(_) => 1,
            Reason::Newcomer(_) | Reason::LevelsReplicas | Reason::LevelsOwners => 2,
        }
    }

    /// Returns the name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Reason::New => "new",
            Reason::NodeLost(_) => "node-lost",
            Reason::NodeDrains(_) => "node-drains",
            Reason::DiskFull(_) => "disk-full",
            Reason::TooFewReplicas => "too-few-replicas",
            Reason::TooManyReplicas => "too-many-replicas",
            Reason::SpreadsZones => "spreads-zones",
            Reason::Newcomer(_) => "newcomer",
            Reason::LevelsReplicas => "levels-replicas",
            Reason::LevelsOwners => "levels-owners",
            Reason::NodeQuarantined(_) => "node-quarantined",
            Reason::LabelMissing(_) => "label-missing",
        }
    }

    /// All names, for the API description.
    pub const NAMES: [&'static str; 12] = [
        "new",
        "node-lost",
        "node-drains",
        "disk-full",
        "too-few-replicas",
        "too-many-replicas",
        "spreads-zones",
        "newcomer",
        "levels-replicas",
        "levels-owners",
        "node-quarantined",
        "label-missing",
    ];

    /// Returns the node that the reason refers to, if any.
    pub fn node(self) -> Option<NodeId> {
        match self {
            Reason::NodeLost(node)
            | Reason::NodeDrains(node)
            | Reason::DiskFull(node)
            | Reason::Newcomer(node)
            | Reason::NodeQuarantined(node)
            | Reason::LabelMissing(node) => Some(node),
            _ => None,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::New => f.write_str("initial placement"),
            Reason::NodeLost(node) => write!(f, "node {node} is lost"),
            Reason::NodeDrains(node) => write!(f, "node {node} is draining"),
            Reason::DiskFull(node) => write!(f, "the disk of node {node} is full"),
            Reason::TooFewReplicas => f.write_str("too few replicas"),
            Reason::TooManyReplicas => f.write_str("too many replicas"),
            Reason::SpreadsZones => f.write_str("spreading replicas across zones"),
            Reason::Newcomer(node) => write!(f, "node {node} has no shards yet"),
            Reason::LevelsReplicas => f.write_str("rebalancing replicas"),
            Reason::LevelsOwners => f.write_str("rebalancing owners"),
            Reason::NodeQuarantined(node) => write!(f, "node {node} is quarantined"),
            Reason::LabelMissing(node) => {
                write!(f, "node {node} lacks a required label or a compiled component")
            }
        }
    }
}

/// Derives the reason for a change from the planning step that made it and the desired number of replicas.
pub(super) fn explain(peers: &Peers, origin: &PlacementChange, target_replicas: usize) -> Reason {
    let PlacementChange { step, before, after } = *origin;
    match step {
        PlanStep::Repair => explain_repair(peers, target_replicas, before),
        PlanStep::Spread => Reason::SpreadsZones,
        PlanStep::BalanceOwners => Reason::LevelsOwners,
        PlanStep::BalanceReplicas => {
            let mut gained_peers = after.replicas().iter().filter(|peer| !before.has(**peer));
            let newcomer = gained_peers.find(|peer| !peers.has_replicas(**peer));
            newcomer
                .map_or(Reason::LevelsReplicas, |newcomer| Reason::Newcomer(peers.replica(*newcomer).node))
        }
    }
}

fn explain_repair(peers: &Peers, target_replicas: usize, before: ShardPlacement) -> Reason {
    if before.replicas().is_empty() {
        return Reason::New;
    }
    let owner = Some(before.owner).filter(|owner| *owner != NO_PEER);
    let owner_reason = owner.and_then(|owner| match peers.status(owner) {
        MemberStatus::Live => None,
        MemberStatus::Unreachable | MemberStatus::Lost => Some(Reason::NodeLost(peers.replica(owner).node)),
        MemberStatus::Full => Some(Reason::DiskFull(peers.replica(owner).node)),
        MemberStatus::Quarantined => Some(Reason::NodeQuarantined(peers.replica(owner).node)),
        MemberStatus::Ineligible => Some(Reason::LabelMissing(peers.replica(owner).node)),
        MemberStatus::Draining => Some(Reason::NodeDrains(peers.replica(owner).node)),
    });
    let find_with_status = |status| before.replicas().iter().find(|peer| peers.status(**peer) == status);
    let replica_reason = || {
        let lost_reason =
            find_with_status(MemberStatus::Lost).map(|peer| Reason::NodeLost(peers.replica(*peer).node));
        lost_reason.or_else(|| {
            find_with_status(MemberStatus::Draining).map(|peer| Reason::NodeDrains(peers.replica(*peer).node))
        })
    };
    let count_reason = || match before.replicas().len() {
        count if count > target_replicas => Reason::TooManyReplicas,
        _ => Reason::TooFewReplicas,
    };
    owner_reason.or_else(replica_reason).unwrap_or_else(count_reason)
}
