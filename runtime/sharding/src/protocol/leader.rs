//! The leader's side of the protocol: its events and commands.
//!
//! A [`LeaderCore`] runs on every node. A new leader needs no stored data. It works from the applied control
//! state and from the reports that nodes resend to each new leader.

mod backoff;
mod cooldowns;
mod core;
mod failover;
mod flaps;
mod leader_term;
mod lease_grantor;
mod move_counters;
mod move_status;
mod moves;
mod nodes;
mod outbox;
mod preview;
mod progress;
mod rounds;
mod running_move;
mod sizes;
mod takeovers;

use std::time::Duration;

pub use self::backoff::StalledMove;
pub use self::core::LeaderCore;
pub use self::flaps::{FLAPS_MAX, FlapRule, may_be_quarantined};
pub use self::move_counters::{MoveCounters, MoveOutcome};
pub use self::move_status::{MoveStatus, MoveStep, MoveTotals};
pub use self::preview::{
    AcceptedPlan, NodeForecast, PlanAssumption, PlanId, PlanPreview, PlanRejection, PlannedMove,
    PreviewRequest, RebalanceOrder, RebalancingMode, SIMULATED_NODES_MAX,
};
pub use self::progress::TotalProgress;
pub use self::sizes::SizeReports;
use super::lease::LeaseBound;
use super::messages::{FromLeader, ToLeader};
use super::node::ChangedShards;
use super::timing::{Time, Timing};
use crate::change::Change;
use crate::ids::{Epoch, NodeId, ShardId, Term};
use crate::plan::{Groups, Member, PlanSettings};

/// Identifies a control log write that the shell was asked to make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// An event for the leader core. The core runs on every node, but is passive unless the node is the leader.
#[derive(Clone, Debug)]
pub enum LeaderEvent {
    /// This node is the leader and has applied an entry from its own term.
    Elected {
        term: Term,
        /// The time of the election win, or a later time.
        at: Time,
    },
    /// This node is no longer the leader.
    Deposed,
    /// The members and their status in the control state: `Live`, `Quarantined`, `Ineligible`, `Draining` or
    /// `Lost`. The core detects unreachable members itself.
    Members(Vec<Member>),
    /// The constraints that follow from the pools and from the members' labels.
    Groups(Groups),
    /// The weights of all shards.
    Weights(Vec<u32>),
    /// An operator has set or unset the weigher, which ends all cooldowns. It is sent before the `Weights`
    /// that result from the change.
    WeigherChanged,
    /// The size of each shard's state in bytes, or `None` where the owner did not report it.
    Sizes(Vec<Option<u64>>),
    /// The settings that operators have configured.
    Settings(ClusterSettings),
    /// The lease bound from the control state. It is sent before `Elected`, with the value at that time.
    Leases(LeaseBound),
    /// A quorum of voters has acknowledged a heartbeat or append that this leader *sent* at `sent`.
    QuorumAcked { sent: Time },
    /// A quorum of voters has had no contact with a leader of an earlier term after `since`. See
    /// `protocol::earlier_leaders`.
    EarlierLeadersLastContact { since: Time },
    /// The machine and its clock were paused, so heartbeats that seem recent may be old.
    MachinePaused,
    /// A message has arrived.
    Message {
        /// The sender, as authenticated by the transport.
        from: NodeId,
        message: ToLeader,
    },
    /// The control state, which is passed as an argument, has changed.
    Applied {
        /// The shards that have changed.
        changed: ChangedShards,
    },
    /// The entry has been applied on this node, or has failed permanently.
    Written { write_id: WriteId },
    /// A clock tick, sent every [`Timing::tick`].
    Tick,
}

/// A command for the leader's shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderCommand {
    /// Write a proposal to the control log, then report `Written`.
    Propose { write_id: WriteId, changes: Vec<Change> },
    /// Write a commit to the control log, then report `Written`.
    Commit {
        write_id: WriteId,
        /// The epoch of the proposal.
        epoch: Epoch,
        /// The term of the decision. It is stored in the entry, which is void if written in any other term.
        term: Term,
        /// The shards that have been recovered.
        shards: Vec<ShardId>,
    },
    /// Write the lease bound to the control log, then report `Written`.
    SetLeaseBound {
        write_id: WriteId,
        /// The term of the decision. It is stored in the entry, which is void if written in any other term.
        term: Term,
        /// The bound, in milliseconds.
        ms: u32,
    },
    /// Write a member's quarantine to the control log, then report `Written`.
    Quarantine {
        write_id: WriteId,
        node: NodeId,
        /// The number of outages that the member has had.
        outages: u32,
        /// The window in which the outages happened.
        window: Duration,
    },
    /// Send a message. A message to this node is looped back.
    Send { to: NodeId, message: FromLeader },
    /// Alert the operator.
    Alarm(Alarm),
}

/// A condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// These shards have too few live replicas for a quorum. Sent whenever the set changes. An empty set
    /// clears the alarm.
    Unavailable { shards: Vec<ShardId> },
}

/// The settings that operators can change while the leader is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Desired number of replicas per shard.
    pub replicas: u8,
    /// Maximum number of concurrent shard copies per node.
    pub moves_in_flight: usize,
    /// How long an unreachable node keeps its replicas. `None` keeps the value that this node was started
    /// with.
    pub replica_grace: Option<Duration>,
    /// How far a node's load may deviate from its share before shards move, as a percentage of the share.
    pub threshold_percent: u32,
    /// Minimum time between two rebalancing moves of the same shard.
    pub cool_down: Duration,
    /// Whether the leader rebalances automatically.
    pub rebalancing: RebalancingMode,
    /// The number of outages that puts a member in quarantine.
    pub flaps: FlapRule,
}

/// The leader's configuration.
#[derive(Clone, Debug)]
pub struct LeaderSettings {
    pub timing: Timing,
    pub plan: PlanSettings,
    /// Maximum number of concurrent shard copies per node, so that moves do not slow down calls.
    pub moves_in_flight: usize,
}
