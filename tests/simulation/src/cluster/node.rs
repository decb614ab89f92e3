//! One node of a simulated cluster. Its disk and clock outlive its process.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_sharding::ids::{Boot, DiskId, Epoch, NodeId, Position, Replica, ShardId, Term};
use shardloom_sharding::protocol::earlier_leaders::LastHeartbeats;
use shardloom_sharding::protocol::leader::{LeaderCore, WriteId};
use shardloom_sharding::protocol::node::NodeCore;
use shardloom_sharding::protocol::timing::{Time, Timing};

use super::control_log::AppliedState;
use super::disk::{Disk, EntryValue};
use super::oracle::Invocation;
use super::queue::ClusterEvent;
use crate::rules::RuleSet;

/// A write that is waiting for a quorum.
#[derive(Clone, Debug)]
pub(super) struct PendingWrite {
    /// The write's number.
    pub(super) id: u64,
    /// The client's knowledge at the time of the call.
    pub(super) invoked: Invocation,
}

/// A read that waits until the values that it saw are committed.
#[derive(Clone, Debug)]
pub(super) struct PendingRead {
    /// The last position that the read saw.
    pub(super) last: Position,
    /// The values that the read saw.
    pub(super) seen_values: Vec<EntryValue>,
    /// The client's knowledge at the time of the call.
    pub(super) invoked: Invocation,
}

/// The shell's state for a shard that it serves.
#[derive(Clone, Debug, Default)]
pub(super) struct ServedShard {
    pub(super) epoch: Epoch,
    /// The position up to which a write quorum has the log.
    pub(super) committed: Position,
    /// Writes by position.
    pub(super) writes: BTreeMap<Position, PendingWrite>,
    pub(super) reads: Vec<PendingRead>,
}

/// The volatile state of a running node.
#[derive(Clone, Debug)]
pub(super) struct NodeProcess {
    /// The protocol core for the node role.
    pub(super) core: NodeCore<RuleSet>,
    /// The protocol core for the leader role.
    pub(super) leader: LeaderCore<RuleSet>,
    pub(super) applied: AppliedState,
    /// Whether control log entries are being applied.
    pub(super) applying: bool,
    /// Whether a sync is in progress.
    pub(super) syncing: bool,
    /// The shards that this process serves.
    pub(super) served: BTreeMap<ShardId, ServedShard>,
    /// The shards that are on hold.
    pub(super) held_shards: BTreeSet<ShardId>,
    /// When the lease expires.
    pub(super) lease_until: Time,
    /// An election victory, to be reported once the log is applied up to this index.
    pub(super) election_won: Option<(Term, u64, Time)>,
    /// The term in which this process believes it is the leader.
    pub(super) leader_term: Option<Term>,
    /// Tickets to answer once the log is applied up to their index.
    pub(super) written: Vec<(u64, WriteId)>,
    /// For each node, the send time of the newest heartbeat that it has acknowledged in this term.
    pub(super) acked: BTreeMap<NodeId, Time>,
    /// The most recent contact with leaders.
    pub(super) last_heard: LastHeartbeats,
    /// The voters at the time of this process's election.
    pub(super) electors: Vec<BTreeSet<NodeId>>,
    /// For each voter, the time since which it has not heard from an earlier leader.
    pub(super) unheard: BTreeMap<NodeId, Time>,
    /// Heartbeats sent before this time are ignored.
    pub(super) acks_valid_from: Time,
    /// The voters according to the newest membership in this node's log, committed or not: one set, or two
    /// during a membership change.
    pub(super) voters: Vec<BTreeSet<NodeId>>,
}

#[derive(Clone, Debug)]
pub(super) struct SimNode {
    pub(super) id: NodeId,
    pub(super) disk_id: DiskId,
    /// The number of times the node has started.
    pub(super) boot: Boot,
    pub(super) disk: Disk,
    /// The process, if the node is running.
    pub(super) process: Option<NodeProcess>,
    /// The events that are deferred while the node is paused.
    pub(super) paused: Option<Vec<ClusterEvent>>,
    /// When the pause started, in ns.
    pub(super) paused_at: u64,
    /// The newest term that the node has voted in or seen.
    pub(super) term: Term,
    /// The control state that the node restarts from.
    pub(super) saved: AppliedState,
    /// The clock's offset in ns, and its rate in parts per 10,000.
    pub(super) clock: (u64, u64),
    /// The total time for which the clock has been stopped, in ns.
    pub(super) stopped_ns: u64,
    /// The part of that time that the wall clock shows but the cores have not been notified of, in ns.
    pub(super) missed: u64,
    /// The timing settings at the node's last start.
    pub(super) timing: Timing,
    /// An older copy of the disk, with the boot count and control state at that time.
    pub(super) copy: Option<(Disk, Boot, AppliedState)>,
    /// The extra time that this node takes to apply an entry, in ns.
    pub(super) lag: u64,
    /// The extra time that this node's disk takes to sync, in ns.
    pub(super) disk_lag: u64,
}

impl SimNode {
    pub(super) fn replica(&self) -> Replica {
        Replica { node: self.id, disk: self.disk_id }
    }

    /// Returns the time on the node's own clock.
    pub(super) fn clock(&self, now: u64) -> Time {
        let (offset, rate) = self.clock;
        Time(offset + (u128::from(now - self.stopped_ns) * u128::from(rate) / 10_000) as u64)
    }
}
