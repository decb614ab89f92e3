//! Chooses the new owner and replicas for a shard that urgently needs a proposal, and backs off between
//! attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::super::control::{Assignment, ShardControl};
use super::super::quorum::{seal_quorum, write_quorum};
use super::super::timing::{Time, Timing};
use crate::change::{Change, Replicas};
use crate::ids::{Epoch, NodeId, Replica, ShardId};
use crate::plan::{Member, MemberStatus, PlannedChange};

/// A shard is retried with backoff until no attempt has been needed for this long.
const RESET_AFTER: Duration = Duration::from_secs(30);

/// The reset time after an attempt that led to a commit. It is shorter, so that a node that fails again later
/// is not delayed by its first failure. It is still long enough that owners which cannot serve a shard do not
/// pass it back and forth at full speed.
const RESET_AFTER_COMMIT: Duration = Duration::from_secs(5);

/// Maximum number of times that the backoff doubles.
const BACKOFF_DOUBLINGS_MAX: u32 = 7;

/// The reason why a shard's owner requests a new proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnerFault {
    /// The owner has restarted, and can own the shard again.
    Restarted,
    /// The owner cannot reach a quorum or its recovery source, so another node should own the shard.
    Stuck(NodeId),
}

/// The number and time of each shard's recent urgent proposals.
#[derive(Clone, Debug, Default)]
pub(super) struct ProposalRetries {
    shards: BTreeMap<ShardId, RetryState>,
}

#[derive(Clone, Debug)]
struct RetryState {
    count: u32,
    last: Time,
    /// The last attempt led to a commit.
    committed: bool,
    /// The owners that could not serve the shard since the last commit.
    stuck: BTreeSet<NodeId>,
}

impl ProposalRetries {
    /// Whether the shard's backoff has elapsed.
    pub(super) fn may_retry(&self, shard: ShardId, now: Time, timing: &Timing) -> bool {
        self.shards.get(&shard).is_none_or(|state| {
            let wait = timing.ack_wait * (1 << (state.count - 1).min(BACKOFF_DOUBLINGS_MAX));
            now.since(state.last) >= wait.min(timing.retry_max)
        })
    }

    /// Records an attempt and the fault that caused it.
    pub(super) fn record_attempt(&mut self, shard: ShardId, now: Time, fault: Option<OwnerFault>) {
        let initial = RetryState { count: 0, last: now, committed: false, stuck: BTreeSet::new() };
        let state = self.shards.entry(shard).or_insert(initial);
        (state.count, state.last, state.committed) = (state.count + 1, now, false);
        if let Some(OwnerFault::Stuck(node)) = fault {
            state.stuck.insert(node);
        }
    }

    /// Records that a shard has been committed.
    pub(super) fn record_commit(&mut self, shard: ShardId) {
        if let Some(state) = self.shards.get_mut(&shard) {
            state.committed = true;
            state.stuck.clear();
        }
    }

    /// Whether the node was assigned the shard since its last commit, and could not serve it.
    pub(super) fn was_stuck(&self, shard: ShardId, node: NodeId) -> bool {
        self.shards.get(&shard).is_some_and(|state| state.stuck.contains(&node))
    }

    /// Returns how long a proposal may stay pending before it is replaced.
    pub(super) fn proposal_timeout(&self, shard: ShardId, timing: &Timing) -> Duration {
        timeout_after(self.shards.get(&shard).map_or(0, |state| state.count), timing)
    }

    /// Drops shards that have not needed an attempt recently. An uncommitted attempt outlives its proposal's
    /// timeout, because dropping it would shorten that timeout.
    pub(super) fn expire(&mut self, now: Time, timing: &Timing) {
        self.shards.retain(|_, state| {
            let uncommitted_timeout =
                RESET_AFTER.max(timeout_after(state.count, timing) + RESET_AFTER_COMMIT);
            now.since(state.last) < if state.committed { RESET_AFTER_COMMIT } else { uncommitted_timeout }
        });
    }
}

fn timeout_after(attempts: u32, timing: &Timing) -> Duration {
    (timing.retry * (1 << attempts.min(BACKOFF_DOUBLINGS_MAX))).min(timing.retry_max)
}

/// The inputs for choosing an urgent change for one shard.
pub(super) struct ShardFailover<'a> {
    pub(super) shard: ShardId,
    pub(super) base: Epoch,
    pub(super) committed: Replicas,
    pub(super) committed_owner: Option<NodeId>,
    pub(super) pending: Option<&'a Assignment>,
    /// The planner's change.
    pub(super) planned: Option<&'a Change>,
    pub(super) fault: Option<OwnerFault>,
    /// The replicas with which the shard can continue without the others.
    pub(super) survivors: Option<Replicas>,
    /// The members that may own shards.
    pub(super) eligible: &'a [Replica],
    /// The members that lack the labels of the shard's pool.
    pub(super) outside: &'a BTreeSet<NodeId>,
}

impl<'a> ShardFailover<'a> {
    /// Collects the current state of a shard.
    pub(super) fn new(
        control: &'a ShardControl,
        shard: ShardId,
        planned_changes: &'a [PlannedChange],
        fault: Option<OwnerFault>,
        survivors: Option<Replicas>,
        eligible: &'a [Replica],
        outside: &'a BTreeSet<NodeId>,
    ) -> ShardFailover<'a> {
        let map = control.committed();
        let index =
            planned_changes.binary_search_by_key(&shard, |planned_changes| planned_changes.change.shard);
        ShardFailover {
            shard,
            base: map.epoch(shard),
            committed: map.replicas(shard).collect(),
            committed_owner: map.owner(shard),
            pending: control.pending(shard),
            planned: index.ok().map(|index| &planned_changes[index].change),
            fault,
            survivors,
            eligible,
            outside,
        }
    }

    /// Whether enough of the committed replicas are live for a recovery.
    pub(super) fn can_seal(&self, is_live: &impl Fn(Replica) -> bool) -> bool {
        count_live(&self.committed, is_live) >= seal_quorum(self.committed.len())
    }

    /// Chooses the change to propose, or `None` if no change would help. A full node can still serve reads,
    /// and a quarantined node is still running, so either is better than no owner but worse than any other
    /// node. Nodes for which `was_stuck` returns true come last.
    pub(super) fn choose(
        &self,
        is_live: &impl Fn(Replica) -> bool,
        is_last_resort: impl Fn(NodeId) -> bool,
        was_stuck: impl Fn(NodeId) -> bool,
    ) -> Option<Change> {
        let avoid = if let Some(OwnerFault::Stuck(node)) = self.fault { Some(node) } else { None };
        let is_viable = |owner: NodeId, replicas: &[Replica]| {
            avoid != Some(owner)
                && self.stays_in_pool(owner, replicas)
                && replicas.iter().any(|replica| replica.node == owner && is_live(*replica))
                && count_live(replicas, is_live) >= write_quorum(replicas.len())
        };
        if !self.can_seal(is_live) {
            return None;
        }
        // Survivors can serve immediately. Any other choice has to wait for a copy of the whole state.
        let shrunk = self.shrink(&is_last_resort, &was_stuck);
        let is_pending =
            |change: &Change| self.pending.is_some_and(|proposal| proposal.replicas == change.replicas);
        if shrunk.as_ref().is_some_and(|change| avoid.is_none() || !is_pending(change)) {
            return shrunk;
        }
        let mut candidates = self.candidates(avoid);
        let has_failed = |replica: &Replica| avoid == Some(replica.node) || was_stuck(replica.node);
        if self.committed.iter().all(|replica| is_live(*replica) && has_failed(replica)) {
            candidates.extend(self.replacements());
        }
        // A node that has the log can serve immediately. The next plan moves the shard and its state to a
        // better node.
        let pending = self.pending.and_then(|pending| pending.owner);
        let has_log = |owner: NodeId| {
            pending == Some(owner) || self.committed.iter().any(|replica| replica.node == owner)
        };
        candidates.sort_by_key(|(owner, _)| (was_stuck(*owner), !has_log(*owner), is_last_resort(*owner)));
        let viable = candidates.into_iter().find(|(owner, replicas)| is_viable(*owner, replicas));
        let change = |(owner, replicas)| Change { shard: self.shard, base: self.base, owner, replicas };
        viable.map(change).or(shrunk)
    }

    /// Whether a proposal gives nothing new to a node outside the shard's pool.
    fn stays_in_pool(&self, owner: NodeId, replicas: &[Replica]) -> bool {
        let is_allowed =
            |replica: &Replica| !self.outside.contains(&replica.node) || self.committed.contains(replica);
        (!self.outside.contains(&owner) || self.committed_owner == Some(owner))
            && replicas.iter().all(is_allowed)
    }

    /// Returns the change that shrinks the shard to its surviving replicas. A stuck owner is eligible,
    /// because it may have been waiting for the unreachable replicas.
    fn shrink(
        &self,
        is_last_resort: &impl Fn(NodeId) -> bool,
        was_stuck: &impl Fn(NodeId) -> bool,
    ) -> Option<Change> {
        let replicas = self.survivors.clone()?;
        let rank = |owner: &NodeId| {
            (was_stuck(*owner), is_last_resort(*owner), self.committed_owner != Some(*owner), *owner)
        };
        let owners = replicas.iter().map(|replica| replica.node);
        let owner = owners.filter(|owner| self.stays_in_pool(*owner, &replicas)).min_by_key(rank)?;
        Some(Change { shard: self.shard, base: self.base, owner, replicas })
    }

    /// Returns the possible proposals, best first. An unreachable node loses ownership but never its replica,
    /// so the committed replicas come before others.
    fn candidates(&self, avoid: Option<NodeId>) -> Vec<(NodeId, Replicas)> {
        let mut list = Vec::new();
        let pending =
            self.pending.and_then(|pending| pending.owner.map(|owner| (owner, pending.replicas.clone())));
        if self.fault == Some(OwnerFault::Restarted) {
            list.extend(pending.clone());
        }
        if self.fault.is_some() {
            list.extend(self.committed_owner.map(|owner| (owner, self.committed.clone())));
        }
        if let Some(planned) = self.planned {
            list.push((planned.owner, self.committed.clone()));
        }
        let start_index = self
            .committed
            .iter()
            .position(|replica| Some(replica.node) == avoid)
            .map_or(0, |index| index + 1);
        for step in 0..self.committed.len() {
            let replica = self.committed[(start_index + step) % self.committed.len()];
            list.push((replica.node, self.committed.clone()));
        }
        if let Some(planned) = self.planned {
            list.push((planned.owner, planned.replicas.clone()));
        }
        list.extend(pending);
        list
    }

    /// Returns proposals for a shard whose replicas cannot reach each other. Another node, which may be able
    /// to reach them, copies the log and replaces one of them. Each shard starts with a different node, to
    /// spread the work.
    fn replacements(&self) -> Vec<(NodeId, Replicas)> {
        let is_new =
            |candidate: &&Replica| self.committed.iter().all(|replica| replica.node != candidate.node);
        let mut other_replicas: Vec<Replica> = self.eligible.iter().filter(is_new).copied().collect();
        let Some((_, retained_replicas)) =
            self.committed.split_last().filter(|(_, retained_replicas)| !retained_replicas.is_empty())
        else {
            return Vec::new();
        };
        let first = self.shard.0 as usize % other_replicas.len().max(1);
        other_replicas.rotate_left(first);
        let to_proposal = |replacement: Replica| {
            (
                replacement.node,
                std::iter::once(replacement).chain(retained_replicas.iter().copied()).collect(),
            )
        };
        other_replicas.into_iter().map(to_proposal).collect()
    }
}

/// Returns the members that may own shards, each with its current disk.
pub(super) fn eligible_owners(members: &[Member]) -> Vec<Replica> {
    let may_own = |member: &&Member| member.status == MemberStatus::Live && member.capacity > 0;
    members.iter().filter(may_own).map(|member| member.replica).collect()
}

/// Returns the replicas with which a shard can continue after losing half of an even number. That half cannot
/// commit writes, but has every acknowledged entry. Returns `None` if more or fewer replicas are live, or if
/// the others may be back soon.
pub(super) fn survivors(
    committed: impl Iterator<Item = Replica>,
    is_live: &impl Fn(Replica) -> bool,
    is_lost: impl Fn(Replica) -> bool,
) -> Option<Replicas> {
    let (live, lost_replicas): (Replicas, Replicas) = committed.partition(|replica| is_live(*replica));
    let replica_count = live.len() + lost_replicas.len();
    let too_few = (seal_quorum(replica_count).max(1)..write_quorum(replica_count)).contains(&live.len());
    (too_few && lost_replicas.into_iter().all(is_lost)).then_some(live)
}

pub(super) fn count_live(replicas: &[Replica], is_live: &impl Fn(Replica) -> bool) -> usize {
    replicas.iter().filter(|replica| is_live(**replica)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::DiskId;
    use crate::plan::Zone;

    #[test]
    fn commit_resets_backoff_sooner() {
        let timing = Timing::DEFAULT;
        let mut retries = ProposalRetries::default();
        let (shard, second) = (ShardId(1), Duration::from_secs(1));
        let mut now = Time(0);
        for _ in 0..6 {
            retries.record_attempt(shard, now, None);
            retries.record_commit(shard);
            now = now + second * 6;
            retries.expire(now, &timing);
            assert!(retries.may_retry(shard, now, &timing));
        }
        for _ in 0..6 {
            retries.record_attempt(shard, now, None);
            now = now + second * 6;
            retries.expire(now, &timing);
        }
        assert!(!retries.may_retry(shard, now, &timing), "failed proposals are retried with backoff");
    }

    #[test]
    fn proposal_timeout_grows_to_its_limit() {
        let (timing, shard) = (Timing::DEFAULT, ShardId(1));
        let mut retries = ProposalRetries::default();
        let mut proposal_time = Time(0);
        retries.record_attempt(shard, proposal_time, None);
        let mut lifetimes = Vec::new();
        for now in (1..=240).map(|second| Time(0) + Duration::from_secs(second)) {
            retries.expire(now, &timing);
            if now.since(proposal_time) >= retries.proposal_timeout(shard, &timing) {
                lifetimes.push(now.since(proposal_time).as_secs());
                retries.record_attempt(shard, now, None);
                proposal_time = now;
            }
        }
        assert_eq!(lifetimes, [4, 8, 16, 32, 60, 60, 60]);
    }

    fn replica(node: u64) -> Replica {
        Replica { node: NodeId(node), disk: DiskId(node) }
    }

    /// Returns the successive proposals for a shard that no owner can serve, starting after node 1 has failed
    /// to.
    fn proposals(committed: &[u64], eligible: &[u64], count: u64) -> Vec<Change> {
        let shard = ShardId(1);
        let eligible: Vec<Replica> = eligible.iter().copied().map(replica).collect();
        let (mut retries, mut fault) = (ProposalRetries::default(), Some(OwnerFault::Stuck(NodeId(1))));
        let mut changes = Vec::new();
        for second in 0..count {
            let failover = ShardFailover {
                shard,
                base: Epoch(1),
                committed: committed.iter().copied().map(replica).collect(),
                committed_owner: Some(NodeId(1)),
                pending: None,
                planned: None,
                fault,
                survivors: None,
                eligible: &eligible,
                outside: const { &BTreeSet::new() },
            };
            let change =
                failover.choose(&|_| true, |_| false, |node| retries.was_stuck(shard, node)).unwrap();
            retries.record_attempt(shard, Time(second), fault);
            fault = Some(OwnerFault::Stuck(change.owner));
            changes.push(change);
        }
        changes
    }

    fn owners(changes: &[Change]) -> Vec<u64> {
        changes.iter().map(|change| change.owner.0).collect()
    }

    #[test]
    fn stuck_shard_tries_each_replica() {
        assert_eq!(owners(&proposals(&[1, 2, 3], &[], 2)), [2, 3], "the first two lack its state");
    }

    #[test]
    fn survivors_are_preferred_to_a_new_replica() {
        let set = |nodes: &[u64]| nodes.iter().copied().map(replica).collect::<Replicas>();
        let (shard, base, owner) = (ShardId(1), Epoch(1), NodeId(1));
        let planned_change = Change { shard, base, owner, replicas: set(&[1, 2, 3]) };
        for fault in [None, Some(OwnerFault::Restarted), Some(OwnerFault::Stuck(owner))] {
            let failover = ShardFailover {
                shard,
                base,
                committed: set(&[1, 2]),
                committed_owner: Some(owner),
                pending: None,
                planned: Some(&planned_change),
                fault,
                survivors: Some(set(&[1])),
                eligible: &[],
                outside: const { &BTreeSet::new() },
            };
            let choice = failover.choose(&|replica: Replica| replica.node != NodeId(2), |_| false, |_| false);
            assert_eq!(choice.unwrap().replicas, set(&[1]), "{fault:?}");
        }
    }

    #[test]
    fn commit_clears_stuck_nodes() {
        let (mut retries, shard, node) = (ProposalRetries::default(), ShardId(1), NodeId(1));
        retries.record_attempt(shard, Time(0), Some(OwnerFault::Stuck(node)));
        assert!(retries.was_stuck(shard, node));
        retries.record_commit(shard);
        assert!(!retries.was_stuck(shard, node));
    }

    #[test]
    fn partitioned_pair_tries_other_nodes() {
        let changes = proposals(&[1, 2], &[1, 2, 3, 4], 3);
        assert_eq!(owners(&changes), [2, 4, 3], "a node that holds the log needs no copy");
        let replicas =
            |change: &Change| change.replicas.iter().map(|replica| replica.node.0).collect::<Vec<_>>();
        assert_eq!(changes.iter().map(replicas).collect::<Vec<_>>(), [[1, 2], [4, 1], [3, 1]]);
    }

    #[test]
    fn eligible_owners_are_live_with_capacity() {
        let member =
            |node, capacity, status| Member { replica: replica(node), capacity, zone: Zone(0), status };
        let members = [
            member(1, 1, MemberStatus::Live),
            member(2, 0, MemberStatus::Live),
            member(3, 1, MemberStatus::Unreachable),
            member(4, 1, MemberStatus::Full),
        ];
        assert_eq!(eligible_owners(&members), [replica(1)]);
    }
}
