//! What the control log remembers beyond the view: the audit, events, former names and former members.

use std::collections::BTreeMap;

use shardloom_control::{AuditEntry, ControlState, EpochChange, EventsAfter, Reason};
use shardloom_protocol::kept::KeptName;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::control::Assignment;

use super::ClusterClient;

/// Why a shard is where it is.
#[derive(Debug, Clone, Default)]
pub struct ShardWhy {
    /// What is proposed for it and not committed.
    pub pending: Option<Assignment>,
    /// Why that is proposed.
    pub pending_reasons: Vec<Reason>,
    /// Its last changes, the oldest first.
    pub history: Vec<EpochChange>,
}

/// When the control log says that something was written, as far as it says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Dated {
    /// Not before this, in milliseconds since 1970.
    pub after: Option<u64>,
    /// Not after this; the same where it is known.
    pub at: Option<u64>,
}

impl ClusterClient {
    /// At most so many of the newest entries of the audit after an index, the oldest first, and how many
    /// older ones have been dropped.
    pub fn audit(&self, since: u64, tail: usize) -> (Vec<AuditEntry>, u64) {
        let applied = self.handle.applied().read();
        let Some(state) = &applied.control else { return (Vec::new(), 0) };
        let entries = state.audit.after(since);
        let skipped = entries.len().saturating_sub(tail);
        (entries.skip(skipped).cloned().collect(), state.audit.dropped())
    }

    /// At most so many events after an index, the oldest first.
    pub fn events(&self, since: u64, most: usize) -> EventsAfter {
        let applied = self.handle.applied().read();
        applied.control.as_ref().map(|state| state.events.after(since, most)).unwrap_or_default()
    }

    /// When an entry of the control log was written, as far as the log says.
    pub fn dated(&self, index: u64) -> Dated {
        let applied = self.handle.applied().read();
        let Some(state) = &applied.control else { return Dated::default() };
        let (after, at) = state.audit.times_around(index);
        Dated { after, at }
    }

    /// Why a shard is where it is.
    pub fn why(&self, shard: ShardId) -> ShardWhy {
        let applied = self.handle.applied().read();
        let Some(state) = &applied.control else { return ShardWhy::default() };
        ShardWhy {
            pending: state.shards.pending(shard).cloned(),
            pending_reasons: state.history.pending(shard).to_vec(),
            history: state.history.of(shard).cloned().collect(),
        }
    }

    /// What the control log knows of the names of workloads, deployed or not.
    pub fn kept_names(&self) -> BTreeMap<String, KeptName> {
        let applied = self.handle.applied().read();
        applied.control.as_ref().map(ControlState::kept_names).unwrap_or_default()
    }

    /// Names whose state was deleted, as of the same entry as [`ClusterClient::kept_names`] or a later one.
    pub fn deletions(&self) -> BTreeMap<String, u64> {
        let applied = self.handle.applied().read();
        applied.control.as_ref().map(|state| state.level_3.erasures.all().clone()).unwrap_or_default()
    }

    /// Whether the node was removed from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        let applied = self.handle.applied().read();
        applied.control.as_ref().is_some_and(|state| state.removed.contains(&node))
    }
}
