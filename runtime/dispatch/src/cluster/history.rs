//! Control log data that is not part of the view: the audit log, events, former workload names and former
//! members.

use std::collections::BTreeMap;

use shardloom_control::{AuditEntry, ChangeReason, ControlState, EpochChange, EventPage};
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::control::Assignment;

use super::ClusterClient;

/// The reasons for a shard's placement.
#[derive(Debug, Clone, Default)]
pub struct PlacementExplanation {
    /// The assignment that is proposed but not yet committed.
    pub pending: Option<Assignment>,
    /// The reasons for the pending assignment.
    pub pending_reasons: Vec<ChangeReason>,
    /// The shard's recent changes, oldest first.
    pub history: Vec<EpochChange>,
}

/// The known bounds on when a control log entry was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EntryTimeRange {
    /// The earliest possible time, in milliseconds since the Unix epoch.
    pub earliest: Option<u64>,
    /// The latest possible time. It equals `earliest` if the exact time is known.
    pub latest: Option<u64>,
}

impl ClusterClient {
    /// Returns the objects' timeouts that planned changes wait for.
    pub fn flush_holds(&self) -> &shardloom_cluster::shards::flush_holds::FlushHolds {
        self.handle.serving().flush_holds()
    }

    /// Returns the newest `tail` audit entries after index `since`, oldest first, and the number of older
    /// entries that have been dropped.
    pub fn audit(&self, since: u64, tail: usize) -> (Vec<AuditEntry>, u64) {
        let applied = self.handle.applied().read();
        let Some(state) = &applied.control else { return (Vec::new(), 0) };
        let entries = state.audit.after(since);
        let skip_count = entries.len().saturating_sub(tail);
        (entries.skip(skip_count).cloned().collect(), state.audit.dropped())
    }

    /// Returns up to `limit` events after index `since`, oldest first.
    pub fn events(&self, since: u64, limit: usize) -> EventPage {
        let applied = self.handle.applied().read();
        applied.control.as_ref().map(|state| state.events.after(since, limit)).unwrap_or_default()
    }

    /// Returns the known bounds on when a control log entry was written.
    pub fn entry_time_range(&self, index: u64) -> EntryTimeRange {
        let applied = self.handle.applied().read();
        let Some(state) = &applied.control else { return EntryTimeRange::default() };
        let (earliest, latest) = state.audit.times_around(index);
        EntryTimeRange { earliest, latest }
    }

    /// Returns the reasons for a shard's placement.
    pub fn explain_placement(&self, shard: ShardId) -> PlacementExplanation {
        let applied = self.handle.applied().read();
        let Some(state) = &applied.control else { return PlacementExplanation::default() };
        PlacementExplanation {
            pending: state.shards.pending(shard).cloned(),
            pending_reasons: state.history.pending(shard).to_vec(),
            history: state.history.changes(shard).cloned().collect(),
        }
    }

    /// Returns the control log's record of each workload name, whether deployed or not.
    pub fn saved_names(&self) -> BTreeMap<String, SavedWorkloadState> {
        let applied = self.handle.applied().read();
        applied.control.as_ref().map(ControlState::saved_names).unwrap_or_default()
    }

    /// Returns the names whose state was deleted, as of the same entry as [`ClusterClient::saved_names`] or a
    /// later one.
    pub fn deletions(&self) -> BTreeMap<String, u64> {
        let applied = self.handle.applied().read();
        applied.control.as_ref().map(|state| state.erasures.all().clone()).unwrap_or_default()
    }

    /// Returns whether the node was removed from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        let applied = self.handle.applied().read();
        applied.control.as_ref().is_some_and(|state| state.removed.contains(&node))
    }
}
