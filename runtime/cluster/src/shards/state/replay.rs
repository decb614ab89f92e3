//! Builds the state of a shard that is about to be served, by replaying its unflushed log entries on top of
//! the database.

use std::sync::Arc;

use shardloom_protocol::batch::LoggedBatch;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use tokio::sync::{mpsc, watch};

use super::db::{CurrentCopy, StateDb};
use super::error::StateError;
use super::limits::FOLD_BYTES_MAX;
use super::overlay::Overlay;
use super::repair;
use super::served::{ServedState, Submission};
use super::unflushed::Unflushed;
use crate::shards::log_entries::ShardLogReader;

/// The dependencies for building a served state.
#[derive(Clone, Debug)]
pub(crate) struct Replayer {
    pub(crate) db: Arc<StateDb>,
    pub(crate) log: ShardLogReader,
    pub(crate) unflushed: Arc<Unflushed>,
    pub(crate) submit: mpsc::Sender<Submission>,
}

/// A served state, and the sender for its commit position.
pub(crate) type ReplayedState = (ServedState, watch::Sender<Position>);

impl Replayer {
    /// Continues with the intact part of a damaged state. Blocks on disk I/O.
    pub(crate) fn accept_loss(&self, shard: ShardId) -> Result<(), StateError> {
        repair::accept_loss(&self.db, &self.log, shard)
    }

    /// Builds the state of a shard whose log ends at `last`. Blocks on disk I/O.
    pub(crate) fn open(&self, shard_epoch: ShardEpoch, last: Position) -> Result<ReplayedState, StateError> {
        loop {
            let copy = self.db.current(shard_epoch.shard).copy;
            match self.replay(shard_epoch, last) {
                Err(error) if error.is_damage() && repair::rebuild(&self.db, &self.log, copy)? => {}
                result => return result,
            }
        }
    }

    fn replay(&self, shard_epoch: ShardEpoch, last: Position) -> Result<ReplayedState, StateError> {
        let shard = shard_epoch.shard;
        let (mut current, mut overlay) = self.load_base(shard)?;
        let mut next = current.meta.applied.position.next();
        while next <= last {
            let entries = self.log.read(shard, next, last, FOLD_BYTES_MAX)?;
            if entries.first().is_none_or(|entry| entry.at.position != next) {
                // The entries may have been flushed and purged in the meantime, in which case the database
                // has them.
                let (newer, fresh_overlay) = self.load_base(shard)?;
                if newer.copy == current.copy && newer.meta.applied <= current.meta.applied {
                    return Err(StateError::Gap { shard, position: next });
                }
                (current, overlay) = (newer, fresh_overlay);
                next = current.meta.applied.position.next();
                continue;
            }
            for entry in entries {
                let position = entry.at.position;
                if let Some(batch) = entry.batch {
                    let logged_batch = LoggedBatch::decode(batch).map_err(|source| StateError::Entry {
                        shard,
                        position,
                        source,
                    })?;
                    overlay.replay(position, &logged_batch.batch, logged_batch.growth);
                }
                next = position.next();
            }
        }
        let (db, unflushed, submit) = (self.db.clone(), self.unflushed.clone(), self.submit.clone());
        Ok(ServedState::new(
            shard_epoch,
            (db, current.copy, unflushed),
            (submit, self.log.clone()),
            overlay,
            last,
        ))
    }

    /// Returns the database's current copy and an empty overlay.
    fn load_base(&self, shard: ShardId) -> Result<(CurrentCopy, Overlay), StateError> {
        let current = self.db.current(shard);
        // This later read may include newer requests. Replaying the same calls from the log is harmless.
        let requests = self.db.requests(&current)?;
        let overlay = Overlay::new(current.meta.clone(), requests);
        Ok((current, overlay))
    }
}
