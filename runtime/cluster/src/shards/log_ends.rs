//! Reads the end positions of the shard logs on this disk, for repair decisions.

use std::sync::Arc;

use shardloom_sharding::ids::{DiskId, Position, ShardId, Tail};
use shardloom_store::{LogId, Wal};

use crate::blocking::blocking;
use crate::shards::log_entries::ShardLogReader;
use crate::shards::state::{StateDb, StateError, StoreStats};

/// The end positions of the shard logs on this disk.
#[derive(Clone, Debug)]
pub struct LogEnds {
    disk: DiskId,
    wal: Wal,
    db: Arc<StateDb>,
}

impl LogEnds {
    pub(crate) fn new(disk: DiskId, wal: Wal, db: Arc<StateDb>) -> LogEnds {
        LogEnds { disk, wal, db }
    }

    /// Returns the disk that holds the logs.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    pub(crate) fn store_stats(&self) -> StoreStats {
        self.db.stats()
    }

    /// Returns the shards whose state is damaged on this disk.
    pub fn damaged(&self) -> Vec<ShardId> {
        self.db.damaged()
    }

    /// Returns the last entry of each shard's log, in order. Omits shards whose state is damaged.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn read(&self, shards: Vec<ShardId>) -> Result<Vec<(ShardId, Tail)>, StateError> {
        let log_ends = self.clone();
        blocking(move || {
            let intact = shards.into_iter().filter(|shard| !log_ends.db.is_damaged(*shard));
            intact.map(|shard| Ok((shard, log_ends.end(shard)?))).collect()
        })
        .await
    }

    fn end(&self, shard: ShardId) -> Result<Tail, StateError> {
        // Purged entries are in the database.
        let applied = self.db.current(shard).meta.applied;
        let Some(last) = self.wal.last_index(LogId::shard(shard)).map(Position) else { return Ok(applied) };
        let entries = ShardLogReader::new(self.wal.clone()).read(shard, last, last, 1)?;
        Ok(entries.last().map_or(applied, |entry| entry.at.max(applied)))
    }
}
