//! A model of the Raft group, limited to what the protocol may assume: one totally ordered log, one term per
//! leader, and arbitrary apply lag on each node.
//!
//! It is as adversarial as Raft allows. A deposed leader does not notice for a while, and its in-flight
//! writes are lost, written in its own term, or written in the next term as if forwarded.

use std::collections::{BTreeSet, VecDeque};

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId, Term};
use shardloom_sharding::plan::Member;
use shardloom_sharding::protocol::control::ShardControl;
use shardloom_sharding::protocol::leader::WriteId;
use shardloom_sharding::protocol::lease::LeaseBound;
use shardloom_sharding::protocol::node::ChangedShards;

use crate::rules::RuleSet;

/// An entry of the control log.
#[derive(Clone, Debug)]
pub(super) enum LeaderDecision {
    /// The first entry of a term.
    Blank,
    Propose(Vec<Change>),
    /// A commit, with the term in which it was decided.
    Commit(Term, Epoch, Vec<ShardId>),
    Members(Vec<Member>),
    /// The upper bound on lease durations in ms, with the term in which it was decided.
    BoundLeases(Term, u32),
}

/// An in-flight write to the control log.
#[derive(Clone, Debug)]
pub(super) struct ControlWrite {
    /// The writing node.
    pub(super) from: NodeId,
    /// The term in which the write started.
    pub(super) term: Term,
    pub(super) decision: LeaderDecision,
    /// The ticket for reporting the result to the leader core.
    pub(super) ticket: Option<WriteId>,
}

/// The log and its leader.
#[derive(Clone, Debug)]
pub(super) struct ControlLog {
    entries: Vec<(Term, LeaderDecision)>,
    /// The in-flight writes, in order.
    pub(super) writes: VecDeque<ControlWrite>,
    /// The current term.
    pub(super) term: Term,
    /// The current leader.
    pub(super) leader: Option<NodeId>,
    /// The voters: one set, or two during a membership change.
    pub(super) voters: Vec<BTreeSet<NodeId>>,
    /// Whether the cluster is at format level 4.
    pub(super) at_level_4: bool,
    /// The state at the end of the log, for snapshots.
    pub(super) newest: AppliedState,
}

/// The control state at some index of the log.
#[derive(Clone, Debug)]
pub(super) struct AppliedState {
    /// The number of applied entries.
    pub(super) index: u64,
    pub(super) control: ShardControl,
    pub(super) members: Vec<Member>,
    /// The upper bound on lease durations.
    pub(super) leases: LeaseBound,
    rules: RuleSet,
}

/// The changes of an entry, other than to shards, that the leader core must be notified of.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NonShardChanges {
    pub(super) members: bool,
    pub(super) leases: bool,
}

impl AppliedState {
    /// Returns the state at the start of the log.
    pub(super) fn new(shard_count: u32, members: Vec<Member>, rules: RuleSet) -> AppliedState {
        AppliedState {
            index: 0,
            control: ShardControl::new(shard_count),
            members,
            leases: LeaseBound::default(),
            rules,
        }
    }

    /// Applies the next entry, and returns the changed shards and any other changes.
    pub(super) fn apply(
        &mut self,
        entry_term: Term,
        decision: &LeaderDecision,
    ) -> (ChangedShards, NonShardChanges) {
        self.index += 1;
        let changed_shards = match decision {
            LeaderDecision::Blank => Vec::new(),
            LeaderDecision::Propose(changes) => self.control.apply_propose(self.index, changes),
            LeaderDecision::Commit(decided_term, epoch, shards) => {
                self.control.apply_commit_with_rules(self.rules, entry_term, *decided_term, *epoch, shards)
            }
            LeaderDecision::Members(members) => {
                self.members.clone_from(members);
                Vec::new()
            }
            LeaderDecision::BoundLeases(decided_term, ms) => {
                self.leases.apply(entry_term, *decided_term, *ms);
                Vec::new()
            }
        };
        let members = matches!(decision, LeaderDecision::Members(_));
        let leases = matches!(decision, LeaderDecision::BoundLeases(..));
        (ChangedShards::Shards(changed_shards), NonShardChanges { members, leases })
    }
}

impl ControlLog {
    pub(super) fn new(
        shard_count: u32,
        members: Vec<Member>,
        voters: BTreeSet<NodeId>,
        rules: RuleSet,
    ) -> ControlLog {
        ControlLog {
            entries: Vec::new(),
            writes: VecDeque::new(),
            term: Term(0),
            leader: None,
            voters: vec![voters],
            at_level_4: true,
            newest: AppliedState::new(shard_count, members, rules),
        }
    }

    /// Returns the number of committed entries.
    pub(super) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Returns the entry that follows the first `index` entries.
    pub(super) fn entry(&self, index: u64) -> Option<&(Term, LeaderDecision)> {
        self.entries.get(index as usize)
    }

    /// Commits an entry and returns the new length of the log.
    pub(super) fn commit(&mut self, term: Term, decision: LeaderDecision) -> u64 {
        self.newest.apply(term, &decision);
        self.entries.push((term, decision));
        self.len()
    }
}
