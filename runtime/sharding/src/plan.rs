//! The planner, which computes the desired changes from the committed map, the members and the weights.
//!
//! It has four steps, each of which leaves alone what is already in order:
//! 1. `repair`: replaces lost or leaving replicas, and unreachable owners. It prefers nodes that have the
//!    shard's log.
//! 2. `spread`: separates replicas of one shard that share a zone unnecessarily.
//! 3. `replica_balance`: moves replicas from nodes that hold more than their share, by size, to nodes that
//!    hold less.
//! 4. `owner_balance`: transfers ownership to other replicas of the shard, by weight. This moves no data.
//!
//! The first three steps place shards in bundles, to keep the number of distinct replica sets low
//! (`replica_sets`). Weights have no effect on them, unless shards have only one replica.
//!
//! A map with pools is planned one group of pools at a time (`groups`).
//!
//! If any member may own shards, each shard has a replica on such a member.
//!
//! The target depends only on the members, the weights and the sizes, never on the map, and every step
//! improves one measure (`load_table`). Planning therefore terminates, and planning again yields no changes.
//! There is one exception: if the owner is down, nodes without the log do not take over in the same plan,
//! because the shard would have to wait for their copy. They may do so in the next plan.
//!
//! The plan is deterministic, and does not depend on the order of the members.

mod balance;
mod draft;
mod eligibility;
mod groups;
mod load_table;
mod owner_balance;
mod owner_swap;
mod peers;
mod picker;
mod reason;
mod repair;
mod replica_balance;
mod replica_sets;
mod shares;
mod spread;
mod weights;

use std::collections::BTreeSet;

pub use balance::{NodeBalance, balance};
use draft::{Draft, PlanStep};
pub(crate) use eligibility::EligibleNodes;
pub use groups::{Constraints, Group, GroupInputs, Groups};
use peers::Peers;
pub use reason::{PlannedChange, Reason};
pub use replica_sets::SETS_PER_NODE;
pub use weights::WEIGHT_MAX;
use weights::Weights;

use crate::change::Change;
use crate::ids::{Replica, ShardId};
use crate::map::{REPLICAS_MAX, ShardMap};

/// The lowest threshold for balancing replicas of different sizes, in percent. Sizes are estimates, and an
/// exact balance would split many replica sets for no benefit.
const SIZE_THRESHOLD_MIN_PERCENT: u32 = 4;

/// A failure domain, such as a rack or a data centre. Equal numbers are the same zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Zone(pub u32);

/// A member's status, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    /// Has a lease, and may own shards and take new replicas.
    Live,
    /// Its lease has expired. It loses ownership of its shards, but retains its replicas until it returns or
    /// is considered lost.
    Unreachable,
    /// Has a lease, but its disk is full. It loses ownership as soon as others can take over, retains its
    /// replicas, and gets no new ones.
    Full,
    /// Has a lease, but is quarantined. Like a full node, it loses ownership, retains its replicas, and gets
    /// no new ones. It counts as live if no other member could own shards.
    Quarantined,
    /// Has a lease, but lacks a label that a workload requires of owners, or cannot run the deployed
    /// workloads yet. It loses ownership, but retains and gets replicas as usual. It counts as live if no
    /// other member could own shards.
    Ineligible,
    /// Is draining and reachable. It loses ownership immediately, and its replicas as soon as others have
    /// them.
    Draining,
    /// Is considered lost, and loses both ownership and its replicas.
    Lost,
}

/// One member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node and its current disk. Replicas on other disks of the same node are lost.
    pub replica: Replica,
    /// Its capacity relative to the other members. With 0, it gets nothing.
    pub capacity: u32,
    pub zone: Zone,
    pub status: MemberStatus,
}

/// The planner's targets and limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanSettings {
    /// The desired number of replicas per shard, from 1 to [`crate::map::REPLICAS_MAX`]. Shards get fewer if
    /// there are too few members.
    pub replicas: u8,
    /// The deviation of a node's load from its share at which shards move, in percent of the share.
    pub threshold_percent: u32,
    /// Maximum number of shards that one plan may change for rebalancing. Changes that restore owners or
    /// replicas do not count.
    pub moves_max: Option<u32>,
}

/// Plans the changes that bring the map in line with the members and weights: at most one per shard, in
/// ascending order of shards, and none if the map needs no change.
///
/// `weights` has one entry per shard. Missing entries count as 1. All shards count as equal in size.
pub fn plan(map: &ShardMap, members: &[Member], weights: &[u32], settings: &PlanSettings) -> Vec<Change> {
    let planned_changes = plan_with_reasons(map, members, weights, Some(&[]), settings, &BTreeSet::new());
    planned_changes.into_iter().map(|planned_changes| planned_changes.change).collect()
}

/// Like [`plan`], but with the reason for each change. Shards in `cooling_down` are not rebalanced.
///
/// `sizes_mib` has the size of each shard's state, and missing entries count as 0. If it is `None`, the sizes
/// are not known yet, and no data is copied to balance replicas.
pub fn plan_with_reasons(
    map: &ShardMap,
    members: &[Member],
    weights: &[u32],
    sizes_mib: Option<&[u32]>,
    settings: &PlanSettings,
    cooling_down: &BTreeSet<ShardId>,
) -> Vec<PlannedChange> {
    let peers = Peers::new(map, members);
    let weights = Weights::new(weights, map.shard_count());
    let target_replicas = usize::from(settings.replicas).clamp(1, REPLICAS_MAX);
    let threshold = settings.threshold_percent;
    let (replica_weights, replica_threshold) = if target_replicas == 1 {
        // A shard's only replica is its owner, so the replica has to follow the weights.
        (weights.clone(), Some(threshold))
    } else {
        let sizes = sizes_mib.unwrap_or_default();
        let by_size = Weights::from_sizes(sizes, map.shard_count(), target_replicas, peers.live_nodes());
        let threshold_min = if by_size.is_uniform() { 0 } else { SIZE_THRESHOLD_MIN_PERCENT };
        (by_size, sizes_mib.map(|_| threshold.max(threshold_min)))
    };

    let mut draft = Draft::new(map, &peers, &weights, &replica_weights);
    draft.set_cooling_down(cooling_down);
    repair::repair(&mut draft, target_replicas, threshold);
    draft.limit_moves(settings.moves_max);
    draft.start_step(PlanStep::Spread);
    spread::spread(&mut draft, target_replicas);
    draft.start_step(PlanStep::BalanceReplicas);
    if let Some(threshold) = replica_threshold {
        replica_balance::balance_replicas(&mut draft, target_replicas, threshold);
    }
    draft.start_step(PlanStep::BalanceOwners);
    owner_balance::balance_owners(&mut draft, threshold);
    let add_reason = |(change, transition)| PlannedChange {
        change,
        reason: reason::explain(&peers, &transition, target_replicas),
    };
    draft.into_changes().into_iter().map(add_reason).collect()
}
