//! Tracks each node's reports to the leader during one term.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::super::lease::GrantedLease;
use super::super::messages::DiskState;
use super::super::timing::{Time, Timing};
use crate::ids::{Boot, DiskId, Epoch, NodeId, Replica};
use crate::plan::{Groups, Member, MemberStatus};

#[derive(Clone, Debug)]
struct NodeRecord {
    renewed_at: Time,
    boot: Boot,
    disk: Option<DiskId>,
    sealed_through: Epoch,
    lease: GrantedLease,
    leaving: Option<Boot>,
    /// The previous boot announced its shutdown.
    graceful_restart: bool,
    /// The node's latest disk space report in this boot, and the number of the renewal that it came with.
    space: (u64, DiskState),
}

/// The leader's view of all nodes.
#[derive(Clone, Debug)]
pub(super) struct NodeTracker {
    started_at: Time,
    records: BTreeMap<NodeId, NodeRecord>,
    /// When each member joined. For members from before this term, that is the start of the term.
    joined_at: BTreeMap<NodeId, Time>,
}

impl NodeTracker {
    /// Creates an empty tracker. Each node has half a lease period to report.
    pub(super) fn new(now: Time) -> NodeTracker {
        NodeTracker { started_at: now, records: BTreeMap::new(), joined_at: BTreeMap::new() }
    }

    fn record_mut(&mut self, node: NodeId) -> &mut NodeRecord {
        let start_time = self.started_at;
        self.records.entry(node).or_insert_with(|| NodeRecord {
            renewed_at: start_time,
            boot: Boot(0),
            disk: None,
            sealed_through: Epoch(0),
            lease: GrantedLease::default(),
            leaving: None,
            graceful_restart: false,
            space: (0, DiskState::Available),
        })
    }

    /// Records the boot that sent a message. Returns false if that boot has ended.
    pub(super) fn accept_boot(&mut self, node: NodeId, boot: Boot) -> bool {
        let record = self.record_mut(node);
        if boot > record.boot {
            record.graceful_restart = record.leaving == Some(record.boot);
            record.boot = boot;
            record.leaving = None;
            record.space = (0, DiskState::Available);
        }
        boot == record.boot
    }

    /// Records a renewal and the disk that holds the node's logs.
    pub(super) fn record_renewal(&mut self, node: NodeId, now: Time, disk: DiskId) {
        let record = self.record_mut(node);
        record.renewed_at = now;
        record.disk = Some(disk);
    }

    /// Whether the node's logs are on the replica's disk, as far as is known.
    pub(super) fn is_current_disk(&self, replica: Replica) -> bool {
        self.records.get(&replica.node).and_then(|record| record.disk).is_none_or(|disk| disk == replica.disk)
    }

    /// Records that a lease of length `lease` is granted now.
    pub(super) fn record_grant(&mut self, node: NodeId, now: Time, proposal: Epoch, lease: Duration) {
        self.record_mut(node).lease.grant(now, proposal, lease);
    }

    /// Records that the node has sealed all proposals up to `sealed_through`. Returns whether that is new
    /// information.
    pub(super) fn record_seal(&mut self, node: NodeId, sealed_through: Epoch) -> bool {
        let record = self.record_mut(node);
        let has_changed = sealed_through > record.sealed_through;
        record.sealed_through = record.sealed_through.max(sealed_through);
        has_changed
    }

    /// Records that the node is shutting down. Returns whether that is new information.
    pub(super) fn record_leaving(&mut self, node: NodeId, boot: Boot) -> bool {
        self.record_mut(node).leaving.replace(boot) != Some(boot)
    }

    /// Records the node's disk space report. Returns whether the status changed.
    pub(super) fn record_space(&mut self, node: NodeId, number: u64, space: DiskState) -> bool {
        let last_report = &mut self.record_mut(node).space;
        let has_changed = number >= last_report.0 && space != last_report.1;
        if number >= last_report.0 {
            *last_report = (number, space);
        }
        has_changed
    }

    /// Whether the node's disk is full.
    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.records.get(&node).is_some_and(|record| record.space.1 == DiskState::Full)
    }

    /// Returns the proposal up to which the node has sealed all shards.
    pub(super) fn sealed_through(&self, node: NodeId) -> Epoch {
        self.records.get(&node).map_or(Epoch(0), |record| record.sealed_through)
    }

    /// Whether every lease from this leader that the node could use without applying `proposal` has expired.
    pub(super) fn leases_expired_before(&self, node: NodeId, now: Time, proposal: Epoch) -> bool {
        self.records.get(&node).is_none_or(|record| record.lease.expired_before(now, proposal))
    }

    /// Returns the time of the node's last renewal, or else the start of this term.
    pub(super) fn last_renewal(&self, node: NodeId) -> Time {
        self.records.get(&node).map_or(self.started_at, |record| record.renewed_at)
    }

    /// Whether the node has renewed within one lease period. A node that has not renewed in this term gets
    /// only half of that, because nodes renew as soon as they learn of a new leader, and a quorum already
    /// knows this one.
    pub(super) fn is_live(&self, node: NodeId, now: Time, timing: &Timing) -> bool {
        let has_renewed = self.records.get(&node).is_some_and(|record| record.disk.is_some());
        now.since(self.last_renewal(node)) < if has_renewed { timing.lease } else { timing.lease / 2 }
    }

    /// Records when new members joined.
    pub(super) fn track_members(&mut self, members: &[Member], now: Time) {
        let join_time = if self.joined_at.is_empty() { self.started_at } else { now };
        let entry = |node: NodeId| (node, self.joined_at.get(&node).copied().unwrap_or(join_time));
        self.joined_at = members.iter().map(|member| entry(member.replica.node)).collect();
    }

    /// Returns the unreachable members that have a replacement, which is a node that joined after their last
    /// renewal. A new node has to copy replicas anyway, so it copies the missing ones without waiting for
    /// `replica_grace`. Each new node replaces one member of its pools, preferably in its own zone.
    pub(super) fn replaced(
        &self,
        members: &[Member],
        groups: &Groups,
        now: Time,
        timing: &Timing,
    ) -> BTreeSet<NodeId> {
        let last_renewal = |member: &Member| self.last_renewal(member.replica.node);
        let (mut absent, present): (Vec<&Member>, Vec<&Member>) =
            members.iter().partition(|member| now.since(last_renewal(member)) >= timing.lease);
        // A member that has not renewed since it joined has no replicas to replace.
        absent.retain(|member| {
            self.joined_at
                .get(&member.replica.node)
                .is_some_and(|joined_at| *joined_at <= last_renewal(member))
        });
        let mut replaced_nodes = BTreeSet::new();
        for new in present {
            let accepts_replicas = matches!(new.status, MemberStatus::Live | MemberStatus::Ineligible)
                && new.capacity > 0
                && !self.is_full(new.replica.node);
            let Some(join_time) = self.joined_at.get(&new.replica.node).filter(|_| accepts_replicas) else {
                continue;
            };
            let candidates = absent
                .iter()
                .filter(|old| last_renewal(old) < *join_time && !replaced_nodes.contains(&old.replica.node))
                .filter(|old| groups.can_replace(new.replica.node, old.replica.node));
            if let Some(old) = candidates.min_by_key(|old| (old.zone != new.zone, last_renewal(old))) {
                replaced_nodes.insert(old.replica.node);
            }
        }
        replaced_nodes
    }

    /// Whether the node's previous process announced its shutdown.
    pub(super) fn restarted_gracefully(&self, node: NodeId) -> bool {
        self.records.get(&node).is_some_and(|record| record.graceful_restart)
    }

    /// Whether the node has announced that it is shutting down.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        self.records.get(&node).is_some_and(|record| record.leaving == Some(record.boot))
    }
}
