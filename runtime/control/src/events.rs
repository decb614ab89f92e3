//! Cluster events. They are derived from the control log, so every node reports the same ones. The most
//! recent are kept in a ring buffer.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::canary::CanaryShare;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId, Term};

use crate::access::TokenRole;
use crate::certificates::RotationPhase;
use crate::level::FormatLevel;
use crate::member::MembershipState;
use crate::settings::Setting;

/// Maximum number of retained events. This is enough for a subscriber to lose its node, reconnect to another
/// and resume.
pub const EVENTS_MAX: usize = 4_096;
/// Maximum number of shard ranges in all retained events. Non-adjacent shards each need their own range, and
/// every snapshot includes them.
pub(crate) const EVENT_RANGES_MAX: usize = 32_768;

/// An inclusive range of shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRange {
    pub first: ShardId,
    pub last: ShardId,
}

/// Shards that moved from one owner to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMove {
    /// The previous owner, or `None` before the first epoch.
    pub from: Option<NodeId>,
    /// The new owner.
    pub to: Option<NodeId>,
    pub shards: Vec<ShardRange>,
}

/// A cluster event, produced by a control log entry. Variants are encoded by position, so add new ones only
/// at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The cluster was bootstrapped.
    Founded { shard_count: u32 },
    /// A node became a member.
    MemberJoined {
        node: NodeId,
        /// Shows whether the node is waiting for an operator's approval.
        standing: MembershipState,
    },
    /// A member restarted with different addresses, zone, capacity or disk.
    MemberChanged { node: NodeId },
    /// An operator added a node or started to drain it.
    MemberStanding {
        node: NodeId,
        /// The new status.
        standing: MembershipState,
    },
    /// A node was removed from the cluster.
    MemberRemoved { node: NodeId },
    /// A new Raft term started.
    LeaderChanged { leader: NodeId, term: Term },
    /// The set of voters changed.
    VotersChanged { voters: Vec<NodeId> },
    /// A shard map change was proposed. The shards are sealed until it is committed.
    ShardsProposed {
        /// The proposed epoch.
        epoch: Epoch,
        shards: Vec<ShardRange>,
    },
    /// A shard map change was committed.
    ShardsMoved {
        /// The new epoch.
        epoch: Epoch,
        /// The shards, grouped by old and new owner. The two are equal if only the replicas changed.
        moves: Vec<ShardMove>,
    },
    /// An operator repaired shards, accepting data loss.
    ShardsRepaired {
        /// The proposed epoch.
        epoch: Epoch,
        shards: Vec<ShardRange>,
    },
    /// A new version of a workload was deployed.
    Deployed { name: String, version: u64, component: Digest },
    /// A new version of a workload was deployed to a share of the shards.
    CanaryDeployed {
        name: String,
        version: u64,
        component: Digest,
        /// The share of the shards that run the canary.
        share: CanaryShare,
    },
    /// A workload's canary was promoted to all shards.
    Promoted { name: String, version: u64 },
    /// A workload's canary was ended, or an earlier version became current again.
    RolledBack {
        name: String,
        /// The version that is now current.
        version: u64,
    },
    /// A workload was undeployed.
    Undeployed { name: String },
    /// A new weigher was set.
    WeigherSet { component: Digest },
    /// The weigher was removed.
    WeigherUnset,
    /// An alarm: the weigher returned no weights.
    WeigherFailed {
        component: Digest,
        /// A human-readable reason.
        reason: String,
    },
    /// The shard weights changed.
    WeightsSet {
        /// The weigher that computed the weights.
        component: Digest,
    },
    /// Settings were changed.
    SettingsChanged { values: Vec<(Setting, u64)> },
    /// An API token was created.
    TokenCreated { name: String, role: TokenRole },
    /// An API token was revoked or has expired.
    TokenRevoked { name: String },
    /// The format level was raised, so nodes may write newer formats.
    FormatsRaised { level: FormatLevel },
    /// A phase of a certificate rotation started.
    CertificatesRotating {
        /// The number of the CA that will sign all nodes. The bootstrap CA is number 1.
        authority: u64,
        phase: RotationPhase,
    },
    /// A certificate rotation completed.
    CertificatesRotated {
        /// The number of the CA that has signed all nodes.
        authority: u64,
    },
    /// An alarm: a node was quarantined, and may not own shards.
    NodeQuarantined {
        node: NodeId,
        /// A human-readable reason.
        reason: String,
    },
    /// A node was released from quarantine, and may own shards again.
    NodeReleased { node: NodeId },
    /// A backup was restored, and its workloads are running.
    BackupRestored {
        backup: Digest,
        /// The number of workloads that were deployed.
        workloads: u32,
    },
    /// The leader can no longer reach a member.
    NodeSilent { node: NodeId },
    /// The leader can reach a member again.
    NodeReturned { node: NodeId },
    /// A workload's timers were paused.
    Paused { name: String },
    /// A workload's timers were resumed.
    Resumed { name: String },
}

impl Event {
    /// The names of all events.
    pub const NAMES: [&str; 32] = [
        "founded",
        "member-joined",
        "member-changed",
        "member-standing",
        "member-removed",
        "leader-changed",
        "voters-changed",
        "shards-proposed",
        "shards-moved",
        "shards-repaired",
        "deployed",
        "undeployed",
        "weigher-set",
        "weigher-unset",
        "weigher-failed",
        "weights-set",
        "settings-changed",
        "token-created",
        "token-revoked",
        "canary-deployed",
        "promoted",
        "rolled-back",
        "formats-raised",
        "certificates-rotating",
        "certificates-rotated",
        "node-quarantined",
        "node-released",
        "backup-restored",
        "node-silent",
        "node-returned",
        "paused",
        "resumed",
    ];

    pub fn name(&self) -> &'static str {
        let index = match self {
            Event::Founded { .. } => 0,
            Event::MemberJoined { .. } => 1,
            Event::MemberChanged { .. } => 2,
            Event::MemberStanding { .. } => 3,
            Event::MemberRemoved { .. } => 4,
            Event::LeaderChanged { .. } => 5,
            Event::VotersChanged { .. } => 6,
            Event::ShardsProposed { .. } => 7,
            Event::ShardsMoved { .. } => 8,
            Event::ShardsRepaired { .. } => 9,
            Event::Deployed { .. } => 10,
            Event::Undeployed { .. } => 11,
            Event::WeigherSet { .. } => 12,
            Event::WeigherUnset => 13,
            Event::WeigherFailed { .. } => 14,
            Event::WeightsSet { .. } => 15,
            Event::SettingsChanged { .. } => 16,
            Event::TokenCreated { .. } => 17,
            Event::TokenRevoked { .. } => 18,
            Event::CanaryDeployed { .. } => 19,
            Event::Promoted { .. } => 20,
            Event::RolledBack { .. } => 21,
            Event::FormatsRaised { .. } => 22,
            Event::CertificatesRotating { .. } => 23,
            Event::CertificatesRotated { .. } => 24,
            Event::NodeQuarantined { .. } => 25,
            Event::NodeReleased { .. } => 26,
            Event::BackupRestored { .. } => 27,
            Event::NodeSilent { .. } => 28,
            Event::NodeReturned { .. } => 29,
            Event::Paused { .. } => 30,
            Event::Resumed { .. } => 31,
        };
        Event::NAMES[index]
    }

    /// Returns the format level that the event requires. Below that level the event is not recorded, because
    /// it would end up in snapshots.
    pub(crate) fn level(&self) -> FormatLevel {
        match self {
            Event::Founded { .. }
            | Event::MemberJoined { .. }
            | Event::MemberChanged { .. }
            | Event::MemberStanding { .. }
            | Event::MemberRemoved { .. }
            | Event::LeaderChanged { .. }
            | Event::VotersChanged { .. }
            | Event::ShardsProposed { .. }
            | Event::ShardsMoved { .. }
            | Event::ShardsRepaired { .. }
            | Event::Deployed { .. }
            | Event::Undeployed { .. }
            | Event::WeigherSet { .. }
            | Event::WeigherUnset
            | Event::WeigherFailed { .. }
            | Event::WeightsSet { .. }
            | Event::SettingsChanged { .. }
            | Event::TokenCreated { .. }
            | Event::TokenRevoked { .. }
            | Event::CanaryDeployed { .. }
            | Event::Promoted { .. }
            | Event::RolledBack { .. } => FormatLevel(1),
            Event::FormatsRaised { .. }
            | Event::CertificatesRotating { .. }
            | Event::CertificatesRotated { .. }
            | Event::NodeQuarantined { .. }
            | Event::NodeReleased { .. } => FormatLevel(2),
            Event::BackupRestored { .. } => FormatLevel(4),
            Event::NodeSilent { .. } | Event::NodeReturned { .. } => FormatLevel(5),
            Event::Paused { .. } | Event::Resumed { .. } => FormatLevel(6),
        }
    }

    fn range_count(&self) -> usize {
        match self {
            Event::ShardsProposed { shards, .. } | Event::ShardsRepaired { shards, .. } => shards.len(),
            Event::ShardsMoved { moves, .. } => moves.iter().map(|shard_move| shard_move.shards.len()).sum(),
            _ => 0,
        }
    }
}

/// Merges shards, which must be in ascending order, into ranges.
pub(crate) fn ranges(shards: impl IntoIterator<Item = ShardId>) -> Vec<ShardRange> {
    let mut ranges: Vec<ShardRange> = Vec::new();
    for shard in shards {
        match ranges.last_mut().filter(|range| range.last.0 + 1 == shard.0) {
            Some(range) => range.last = shard,
            None => ranges.push(ShardRange { first: shard, last: shard }),
        }
    }
    ranges
}

/// The most recent events, each with the index of its entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRing {
    events: VecDeque<(u64, Event)>,
    ranges: usize,
    /// The index of the newest evicted event, or 0 if none was evicted.
    dropped_to: u64,
}

/// The retained events after an index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventPage {
    /// The index of the last evicted event, if any of the requested events were evicted.
    pub gap: Option<u64>,
    /// The retained events, oldest first.
    pub events: Vec<(u64, Event)>,
}

impl EventRing {
    /// Appends an event. `index` must not be lower than that of any earlier event.
    pub fn add(&mut self, index: u64, event: Event) {
        self.ranges += event.range_count();
        self.events.push_back((index, event));
        while self.events.len() > EVENTS_MAX || (self.ranges > EVENT_RANGES_MAX && self.events.len() > 1) {
            let Some((index, event)) = self.events.pop_front() else { return };
            self.ranges -= event.range_count();
            self.dropped_to = index;
        }
    }

    /// Returns the index at which the cluster reached a format level, if that event is still retained.
    pub fn raised_to(&self, level: FormatLevel) -> Option<u64> {
        let is_raise = |event: &Event| matches!(event, Event::FormatsRaised { level: to } if *to >= level);
        self.events.iter().find(|(_, event)| is_raise(event)).map(|(index, _)| *index)
    }

    /// Returns up to `limit` events after `index`, oldest first.
    pub fn after(&self, index: u64, limit: usize) -> EventPage {
        let first = self.events.partition_point(|(event_index, _)| *event_index <= index);
        EventPage {
            gap: (index < self.dropped_to).then_some(self.dropped_to),
            events: self.events.range(first..).take(limit).cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn undeployed(number: u64) -> Event {
        Event::Undeployed { name: number.to_string() }
    }

    #[test]
    fn adjacent_shards_form_one_range() {
        let shards = [0, 1, 2, 5, 7, 8].map(ShardId);
        let merged_ranges: Vec<_> =
            ranges(shards).iter().map(|range| (range.first.0, range.last.0)).collect();
        assert_eq!(merged_ranges, [(0, 2), (5, 5), (7, 8)]);
        assert!(ranges([]).is_empty());
    }

    #[test]
    fn reader_resumes_and_sees_gaps() {
        let mut ring = EventRing::default();
        for index in 1..=EVENTS_MAX as u64 {
            ring.add(2 * index, undeployed(index));
        }
        assert_eq!(ring.after(0, 2).events.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [2, 4]);
        assert_eq!(ring.after(0, 1).gap, None);
        ring.add(100_000, undeployed(0));
        assert_eq!(ring.after(0, 1), EventPage { gap: Some(2), events: vec![(4, undeployed(2))] });
        assert_eq!(ring.after(1, 1).gap, Some(2));
        assert_eq!(ring.after(2, 1).gap, None, "it has had all that is gone");
        assert_eq!(ring.after(100_000, 9), EventPage::default());
    }

    #[test]
    fn range_count_is_limited() {
        let mut ring = EventRing::default();
        let scattered_ranges = ranges((0..10_000).map(|number| ShardId(2 * number)));
        for index in 1..=100 {
            ring.add(index, Event::ShardsProposed { epoch: Epoch(index), shards: scattered_ranges.clone() });
        }
        let page = ring.after(0, usize::MAX);
        assert_eq!((page.events.len(), page.gap), (EVENT_RANGES_MAX / 10_000, Some(97)));
    }
}
