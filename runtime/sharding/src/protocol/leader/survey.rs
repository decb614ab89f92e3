//! Which shards need a new proposal: urgent ones at once, others by plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::change::{Change, Replicas};
use crate::ids::{Epoch, NodeId, Replica, ShardId};
use crate::plan::{Member, Planned, Standing};

use super::super::control::{Assignment, ShardControl};
use super::super::quorum::{seal_quorum, write_quorum};
use super::super::timing::{Time, Timing};

/// A shard is tried again at growing intervals, until no attempt was needed for this long.
const TRIES_FORGOTTEN: Duration = Duration::from_secs(30);

/// The same after an attempt that led to a commit. It is shorter, so that a node that fails again later is
/// not delayed by its first failure. It is long enough that owners which cannot serve a shard do not pass it
/// back and forth at full speed.
const SUCCESS_FORGOTTEN: Duration = Duration::from_secs(5);

/// The interval between tries doubles no more often than this.
const TRY_DOUBLINGS_MAX: u32 = 7;

/// Why a shard's owner asks for a new proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// It has restarted: it can have the shard again.
    Lost,
    /// It has no quorum, or no source: another owner should have the shard.
    Stuck(NodeId),
}

/// How often and when each shard was last proposed urgently.
#[derive(Clone, Debug, Default)]
pub(super) struct Tries {
    tries: BTreeMap<ShardId, Try>,
}

#[derive(Clone, Debug)]
struct Try {
    count: u32,
    last: Time,
    /// The last one has led to a commit.
    committed: bool,
    /// The owners that could not serve the shard since the last commit.
    stuck: BTreeSet<NodeId>,
}

impl Tries {
    /// Whether the shard may be tried now.
    pub(super) fn may(&self, shard: ShardId, now: Time, timing: &Timing) -> bool {
        self.tries.get(&shard).is_none_or(|tried| {
            let wait = timing.ack_wait * (1 << (tried.count - 1).min(TRY_DOUBLINGS_MAX));
            now.since(tried.last) >= wait.min(timing.retry_max)
        })
    }

    /// Notes a try, and why it was needed.
    pub(super) fn note(&mut self, shard: ShardId, now: Time, trouble: Option<Trouble>) {
        let begun = Try { count: 0, last: now, committed: false, stuck: BTreeSet::new() };
        let tried = self.tries.entry(shard).or_insert(begun);
        (tried.count, tried.last, tried.committed) = (tried.count + 1, now, false);
        if let Some(Trouble::Stuck(node)) = trouble {
            tried.stuck.insert(node);
        }
    }

    /// Notes that a shard has been committed.
    pub(super) fn committed(&mut self, shard: ShardId) {
        if let Some(tried) = self.tries.get_mut(&shard) {
            tried.committed = true;
            tried.stuck.clear();
        }
    }

    /// Whether the node was given the shard since its last commit, and could not serve it.
    pub(super) fn was_stuck(&self, shard: ShardId, node: NodeId) -> bool {
        self.tries.get(&shard).is_some_and(|tried| tried.stuck.contains(&node))
    }

    /// How long a proposal may take before it is replaced.
    pub(super) fn patience(&self, shard: ShardId, timing: &Timing) -> Duration {
        let count = self.tries.get(&shard).map_or(0, |tried| tried.count);
        (timing.retry * (1 << count.min(TRY_DOUBLINGS_MAX))).min(timing.retry_max)
    }

    /// Forgets shards that have needed no attempt for long.
    pub(super) fn forget(&mut self, now: Time) {
        self.tries.retain(|_, tried| {
            let kept = if tried.committed { SUCCESS_FORGOTTEN } else { TRIES_FORGOTTEN };
            now.since(tried.last) < kept
        });
    }
}

/// One shard that is examined.
pub(super) struct Case<'a> {
    pub(super) shard: ShardId,
    pub(super) base: Epoch,
    pub(super) committed: Replicas,
    pub(super) committed_owner: Option<NodeId>,
    pub(super) pending: Option<&'a Assignment>,
    /// The planner's change.
    pub(super) planned: Option<&'a Change>,
    pub(super) trouble: Option<Trouble>,
    /// The replicas with which it can go on without the others.
    pub(super) survivors: Option<Replicas>,
    /// The members that may own shards.
    pub(super) takers: &'a [Replica],
}

impl<'a> Case<'a> {
    /// Collects what is known of a shard.
    pub(super) fn of(
        control: &'a ShardControl,
        shard: ShardId,
        planned: &'a [Planned],
        trouble: Option<Trouble>,
        survivors: Option<Replicas>,
        takers: &'a [Replica],
    ) -> Case<'a> {
        let map = control.committed();
        let place = planned.binary_search_by_key(&shard, |planned| planned.change.shard);
        Case {
            shard,
            base: map.epoch(shard),
            committed: map.replicas(shard).collect(),
            committed_owner: map.owner(shard),
            pending: control.pending(shard),
            planned: place.ok().map(|place| &planned[place].change),
            trouble,
            survivors,
            takers,
        }
    }

    /// Whether enough of the committed replicas are live for a recovery.
    pub(super) fn can_seal(&self, is_live: &impl Fn(Replica) -> bool) -> bool {
        count_live(&self.committed, is_live) >= seal_quorum(self.committed.len())
    }

    /// Chooses what to propose; none if nothing would help. A full node can still answer reads, and a
    /// quarantined one is running: each is better than no owner, and worse than any other. Nodes that
    /// `was_stuck` names come last.
    pub(super) fn choose(
        &self,
        is_live: &impl Fn(Replica) -> bool,
        is_worse: impl Fn(NodeId) -> bool,
        was_stuck: impl Fn(NodeId) -> bool,
    ) -> Option<Change> {
        let avoid = if let Some(Trouble::Stuck(node)) = self.trouble { Some(node) } else { None };
        let fits = |owner: NodeId, replicas: &[Replica]| {
            avoid != Some(owner)
                && replicas.iter().any(|replica| replica.node == owner && is_live(*replica))
                && count_live(replicas, is_live) >= write_quorum(replicas.len())
        };
        if !self.can_seal(is_live) {
            return None;
        }
        // Survivors can serve at once. Any other choice waits for a copy of the whole state.
        let shrunk = self.shrink(&is_worse, &was_stuck);
        let is_pending = |change: &Change| self.pending.is_some_and(|now| now.replicas == change.replicas);
        if shrunk.as_ref().is_some_and(|change| avoid.is_none() || !is_pending(change)) {
            return shrunk;
        }
        let mut candidates = self.candidates(avoid);
        let has_failed = |replica: &Replica| avoid == Some(replica.node) || was_stuck(replica.node);
        if self.committed.iter().all(|replica| is_live(*replica) && has_failed(replica)) {
            candidates.extend(self.replacements());
        }
        // A node that has the log can serve at once. The next plan moves the shard to a better one, with its
        // state.
        let pending = self.pending.and_then(|pending| pending.owner);
        let has_log = |owner: NodeId| {
            pending == Some(owner) || self.committed.iter().any(|replica| replica.node == owner)
        };
        candidates.sort_by_key(|(owner, _)| (was_stuck(*owner), !has_log(*owner), is_worse(*owner)));
        let found = candidates.into_iter().find(|(owner, replicas)| fits(*owner, replicas));
        let change = |(owner, replicas)| Change { shard: self.shard, base: self.base, owner, replicas };
        found.map(change).or(shrunk)
    }

    /// The change to the surviving replicas. An owner that was stuck is eligible, because it may have been
    /// waiting for the unreachable replicas.
    fn shrink(
        &self,
        is_worse: &impl Fn(NodeId) -> bool,
        was_stuck: &impl Fn(NodeId) -> bool,
    ) -> Option<Change> {
        let replicas = self.survivors.clone()?;
        let rank = |owner: &NodeId| {
            (was_stuck(*owner), is_worse(*owner), self.committed_owner != Some(*owner), *owner)
        };
        let owner = replicas.iter().map(|replica| replica.node).min_by_key(rank)?;
        Some(Change { shard: self.shard, base: self.base, owner, replicas })
    }

    /// Possible proposals, best first. An unreachable node loses ownership, never its replica, so the
    /// committed replicas come before others.
    fn candidates(&self, avoid: Option<NodeId>) -> Vec<(NodeId, Replicas)> {
        let mut list = Vec::new();
        let pending =
            self.pending.and_then(|pending| pending.owner.map(|owner| (owner, pending.replicas.clone())));
        if self.trouble == Some(Trouble::Lost) {
            list.extend(pending.clone());
        }
        if self.trouble.is_some() {
            list.extend(self.committed_owner.map(|owner| (owner, self.committed.clone())));
        }
        if let Some(planned) = self.planned {
            list.push((planned.owner, self.committed.clone()));
        }
        let from = self
            .committed
            .iter()
            .position(|replica| Some(replica.node) == avoid)
            .map_or(0, |place| place + 1);
        for step in 0..self.committed.len() {
            let replica = self.committed[(from + step) % self.committed.len()];
            list.push((replica.node, self.committed.clone()));
        }
        if let Some(planned) = self.planned {
            list.push((planned.owner, planned.replicas.clone()));
        }
        list.extend(pending);
        list
    }

    /// Proposals for a shard whose replicas do not reach each other: another node, which may reach them, copies the
    /// log and replaces one of them. Each shard begins with another node, so that they share the work.
    fn replacements(&self) -> Vec<(NodeId, Replicas)> {
        let is_new = |taker: &&Replica| self.committed.iter().all(|held| held.node != taker.node);
        let mut others: Vec<Replica> = self.takers.iter().filter(is_new).copied().collect();
        let Some((_, kept)) = self.committed.split_last().filter(|(_, kept)| !kept.is_empty()) else {
            return Vec::new();
        };
        let first = self.shard.0 as usize % others.len().max(1);
        others.rotate_left(first);
        let with =
            |other: Replica| (other.node, std::iter::once(other).chain(kept.iter().copied()).collect());
        others.into_iter().map(with).collect()
    }
}

/// The members that may own shards, each on the disk that it has.
pub(super) fn takers(members: &[Member]) -> Vec<Replica> {
    let may_own = |member: &&Member| member.standing == Standing::Live && member.capacity > 0;
    members.iter().filter(may_own).map(|member| member.replica).collect()
}

/// The replicas with which a shard can go on that has lost too many of an even number to be written: half of
/// them have every acknowledged entry. None if more are live, or fewer, or if the others may soon be back.
pub(super) fn survivors(
    committed: impl Iterator<Item = Replica>,
    is_live: &impl Fn(Replica) -> bool,
    is_given_up: impl Fn(Replica) -> bool,
) -> Option<Replicas> {
    let (live, lost): (Replicas, Replicas) = committed.partition(|replica| is_live(*replica));
    let all = live.len() + lost.len();
    let too_few = (seal_quorum(all).max(1)..write_quorum(all)).contains(&live.len());
    (too_few && lost.into_iter().all(is_given_up)).then_some(live)
}

/// How many of these replicas are live.
pub(super) fn count_live(replicas: &[Replica], is_live: &impl Fn(Replica) -> bool) -> usize {
    replicas.iter().filter(|replica| is_live(**replica)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::DiskId;
    use crate::plan::Zone;

    #[test]
    fn a_death_long_after_a_commit_is_not_held_up_by_the_tries_before() {
        let timing = Timing::DEFAULT;
        let mut tries = Tries::default();
        let (shard, second) = (ShardId(1), Duration::from_secs(1));
        let mut now = Time(0);
        for _ in 0..6 {
            tries.note(shard, now, None);
            tries.committed(shard);
            now = now + second * 6;
            tries.forget(now);
            assert!(tries.may(shard, now, &timing));
        }
        for _ in 0..6 {
            tries.note(shard, now, None);
            now = now + second * 6;
            tries.forget(now);
        }
        assert!(!tries.may(shard, now, &timing), "what does not succeed is tried at growing intervals");
    }

    fn replica(node: u64) -> Replica {
        Replica { node: NodeId(node), disk: DiskId(node) }
    }

    /// What is proposed, one after the other, for a shard that no owner can serve: node 1 was the first.
    fn asked(committed: &[u64], takers: &[u64], count: u64) -> Vec<Change> {
        let shard = ShardId(1);
        let takers: Vec<Replica> = takers.iter().copied().map(replica).collect();
        let (mut tries, mut trouble) = (Tries::default(), Some(Trouble::Stuck(NodeId(1))));
        let mut asked = Vec::new();
        for second in 0..count {
            let case = Case {
                shard,
                base: Epoch(1),
                committed: committed.iter().copied().map(replica).collect(),
                committed_owner: Some(NodeId(1)),
                pending: None,
                planned: None,
                trouble,
                survivors: None,
                takers: &takers,
            };
            let change = case.choose(&|_| true, |_| false, |node| tries.was_stuck(shard, node)).unwrap();
            tries.note(shard, Time(second), trouble);
            trouble = Some(Trouble::Stuck(change.owner));
            asked.push(change);
        }
        asked
    }

    fn owners(asked: &[Change]) -> Vec<u64> {
        asked.iter().map(|change| change.owner.0).collect()
    }

    #[test]
    fn of_three_replicas_the_one_that_can_serve_is_found() {
        assert_eq!(owners(&asked(&[1, 2, 3], &[], 2)), [2, 3], "the first two lack its state");
    }

    #[test]
    fn survivors_are_preferred_to_a_new_replica() {
        let set = |nodes: &[u64]| nodes.iter().copied().map(replica).collect::<Replicas>();
        let (shard, base, owner) = (ShardId(1), Epoch(1), NodeId(1));
        let planned = Change { shard, base, owner, replicas: set(&[1, 2, 3]) };
        for trouble in [None, Some(Trouble::Lost), Some(Trouble::Stuck(owner))] {
            let case = Case {
                shard,
                base,
                committed: set(&[1, 2]),
                committed_owner: Some(owner),
                pending: None,
                planned: Some(&planned),
                trouble,
                survivors: Some(set(&[1])),
                takers: &[],
            };
            let chosen = case.choose(&|replica: Replica| replica.node != NodeId(2), |_| false, |_| false);
            assert_eq!(chosen.unwrap().replicas, set(&[1]), "{trouble:?}");
        }
    }

    #[test]
    fn a_commit_makes_up_for_earlier_failures() {
        let (mut tries, shard, node) = (Tries::default(), ShardId(1), NodeId(1));
        tries.note(shard, Time(0), Some(Trouble::Stuck(node)));
        assert!(tries.was_stuck(shard, node));
        tries.committed(shard);
        assert!(!tries.was_stuck(shard, node));
    }

    #[test]
    fn two_replicas_that_do_not_reach_each_other_get_each_other_node_in_turn() {
        let asked = asked(&[1, 2], &[1, 2, 3, 4], 3);
        assert_eq!(owners(&asked), [2, 4, 3], "a node that holds the log needs no copy");
        let replicas =
            |change: &Change| change.replicas.iter().map(|replica| replica.node.0).collect::<Vec<_>>();
        assert_eq!(asked.iter().map(replicas).collect::<Vec<_>>(), [[1, 2], [4, 1], [3, 1]]);
    }

    #[test]
    fn only_live_members_that_carry_something_take_shards() {
        let member =
            |node, capacity, standing| Member { replica: replica(node), capacity, zone: Zone(0), standing };
        let members = [
            member(1, 1, Standing::Live),
            member(2, 0, Standing::Live),
            member(3, 1, Standing::Silent),
            member(4, 1, Standing::Full),
        ];
        assert_eq!(takers(&members), [replica(1)]);
    }
}
