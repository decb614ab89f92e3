//! The states of all shards that this node currently serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use tokio::sync::watch;

use super::backlog::BacklogStats;
use super::error::StateError;
use super::flush_counts::{FlushCounts, FlushStats};
use super::keys::StateCopy;
use super::served::ServedState;
use super::unflushed::Unflushed;
use crate::mutation::Mutation;

#[derive(Debug)]
struct ServedEntry {
    state: Arc<ServedState>,
    committed: watch::Sender<Position>,
    /// The last position that the log has confirmed, of those that the state assigned.
    sequenced: Position,
    /// The commit position, while a test withholds it from waiters.
    #[cfg(feature = "failpoints")]
    withheld: Option<Position>,
}

impl ServedEntry {
    fn commit(&mut self, position: Position) {
        #[cfg(feature = "failpoints")]
        if let Some(withheld) = &mut self.withheld {
            *withheld = position.max(*withheld);
            return;
        }
        self.committed.send_if_modified(|commit_position| {
            let has_advanced = position > *commit_position;
            *commit_position = position.max(*commit_position);
            has_advanced
        });
    }
}

/// The states of all shards that this node currently serves. The protocol's shell updates the table, and
/// calls look up their shard in it.
#[derive(Debug, Default)]
pub struct ServedStates {
    rows: Mutex<BTreeMap<ShardId, ServedEntry>>,
    flushes: FlushCounts,
    unflushed: Arc<Unflushed>,
}

impl ServedStates {
    pub(crate) fn new(unflushed: Arc<Unflushed>) -> ServedStates {
        ServedStates { unflushed, ..ServedStates::default() }
    }

    /// Returns how far the database lags behind this node's writes.
    pub fn backlog_stats(&self) -> BacklogStats {
        self.unflushed.backlog_stats()
    }

    fn rows(&self) -> MutexGuard<'_, BTreeMap<ShardId, ServedEntry>> {
        self.rows.lock()
    }

    /// Returns the state of a shard, if this node serves it in exactly this epoch.
    pub fn open(&self, shard: ShardId, epoch: Epoch) -> Option<Arc<ServedState>> {
        let rows = self.rows();
        rows.get(&shard).filter(|row| row.state.at().epoch == epoch).map(|row| row.state.clone())
    }

    /// Returns the cumulative flush statistics.
    pub fn flush_stats(&self) -> FlushStats {
        self.flushes.stats()
    }

    /// Returns the flush counters.
    pub(crate) fn flushes(&self) -> &FlushCounts {
        &self.flushes
    }

    pub(crate) fn start(&self, state: ServedState, committed: watch::Sender<Position>) {
        let (shard, sequenced_position) = (state.at().shard, state.last());
        let epoch = state.at().epoch;
        let row = ServedEntry {
            state: Arc::new(state),
            committed,
            sequenced: sequenced_position,
            #[cfg(feature = "failpoints")]
            withheld: None,
        };
        if let Some(old) = self.rows().insert(shard, row) {
            debug_assert!(old.state.at().epoch <= epoch, "shard {shard} returns to epoch {epoch}");
            old.state.stop();
        }
    }

    pub(crate) fn stop(&self, shard: ShardId) {
        let row = self.rows().remove(&shard);
        if let Some(row) = row {
            row.state.stop();
        }
    }

    /// Records the position that the log assigned to a batch. Fails if it differs from the position that the
    /// state assigned.
    pub(crate) fn record_sequenced(
        &self,
        shard_epoch: ShardEpoch,
        position: Position,
    ) -> Result<(), StateError> {
        let mut rows = self.rows();
        let Some(row) = rows.get_mut(&shard_epoch.shard).filter(|row| row.state.at() == shard_epoch) else {
            return Ok(());
        };
        let expected = row.sequenced.next();
        if position != expected {
            return Err(StateError::Diverged { shard: shard_epoch.shard, expected, found: position });
        }
        row.sequenced = position;
        if Mutation::EarlyReply.is_active() {
            row.commit(position);
        }
        Ok(())
    }

    /// Records that a write quorum holds the log up to `position`.
    pub(crate) fn record_committed(&self, shard_epoch: ShardEpoch, position: Position) {
        if let Some(row) = self.rows().get_mut(&shard_epoch.shard).filter(|row| row.state.at() == shard_epoch)
        {
            debug_assert!(position <= row.sequenced, "{shard_epoch:?} commits {position:?} beyond its log");
            row.commit(position);
        }
    }

    /// For tests: withholds a shard's commits from waiters, as if its replicas were slow, or releases all of
    /// them. The effect ends with the epoch.
    #[cfg(feature = "failpoints")]
    pub fn withhold_commits(&self, shard: ShardId, withheld: bool) {
        if let Some(row) = self.rows().get_mut(&shard) {
            let withheld_position = row.withheld.take().unwrap_or_default();
            row.withheld = withheld.then_some(withheld_position);
            row.commit(withheld_position);
        }
    }

    /// Records that the database has flushed `copy` up to `flushed_position`.
    pub(crate) fn record_flushed(&self, copy: StateCopy, flushed_position: Position) {
        let state = self.rows().get(&copy.shard).map(|row| row.state.clone());
        if let Some(state) = state {
            state.flushed(copy, flushed_position);
        }
    }
}
