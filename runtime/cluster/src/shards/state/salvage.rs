//! Combines the remains of the tables and of the logs into shard states.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use serde::Serialize;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::{ShardId, Tail};
use shardloom_sharding::requests::RequestHistory;
use shardloom_store::state::{RunSummary, SalvagedStore, StoreOptions, TableReport};
use shardloom_store::wal::SalvagedWal;
use shardloom_store::{DiskSpace, LogId};

use super::fold::Fold;
use super::generations::Generation;
use super::limits::SNAPSHOT_PART_BYTES;
use super::meta::ShardMeta;
use super::scan::next_key;
use super::{NAME, ScanLimit, StateCopy, StateDb, StateError, frozen, keys};
use crate::shards::log_entries::{self, LoggedEntry};
use crate::slots;

/// A generation that no copy reaches, and that is therefore empty.
const EMPTY_GENERATION: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ShardCondition {
    /// It has every write that this node stored.
    Intact,
    /// No write is known to be missing, but the damage may hide some.
    Unverified,
    /// An earlier state, which lacks the newest log entries.
    Outdated,
    /// Rows are lost.
    Damaged,
    /// The directory has no data of the shard.
    Absent,
}

impl ShardCondition {
    pub fn has_state(self) -> bool {
        self <= ShardCondition::Outdated
    }
}

/// The shard states of a data directory.
#[derive(Debug)]
pub struct SalvagedStates {
    db: StateDb,
    copies: Vec<StateCopy>,
    wal: SalvagedWal,
    pub tables: Vec<TableReport>,
    pub has_manifest: bool,
}

/// One shard's state. It holds the unflushed writes in memory.
#[derive(Debug)]
pub struct SalvagedShard<'a> {
    db: &'a StateDb,
    copy: StateCopy,
    fold: Fold,
    pub condition: ShardCondition,
}

impl SalvagedStates {
    pub(crate) fn open(
        data: &Path,
        scratch: &Path,
        space: &DiskSpace,
        wal: SalvagedWal,
    ) -> Result<SalvagedStates, StateError> {
        let options = StoreOptions { weigh: keys::weigh, ..StoreOptions::default() };
        let SalvagedStore { store, tables, has_manifest } =
            SalvagedStore::open(&data.join(NAME), &scratch.join(NAME), space, options, run_summary)?;
        let db = StateDb::new(store, space);
        Ok(SalvagedStates { copies: db.copies(), db, wal, tables, has_manifest })
    }

    pub fn is_log_intact(&self) -> bool {
        self.wal.is_intact()
    }

    /// Returns the shards that have rows in a table.
    pub fn shards_in(table: &TableReport) -> BTreeSet<u32> {
        table.groups.iter().map(|group| StateCopy::from_group(*group).shard.0).collect()
    }

    /// Returns the highest shard that has a state or a log.
    pub fn last_shard(&self) -> Option<ShardId> {
        self.wal.logs().filter_map(LogId::as_shard).chain(self.copies.iter().map(|copy| copy.shard)).max()
    }

    /// Applies a shard's log up to its first missing entry. Blocks on disk I/O.
    pub fn shard(&self, shard: ShardId) -> Result<SalvagedShard<'_>, StateError> {
        let mut copy = self.current_copy(shard);
        let (meta, is_damaged) = match self.db.meta(copy) {
            Err(error) if error.is_damage() => (None, true),
            result => (result?, false),
        };
        if meta.is_none() {
            copy.generation = EMPTY_GENERATION;
        }
        let log = LogId::shard(shard);
        let mut fold = Fold::new(shard, meta.unwrap_or_default(), RequestHistory::default());
        loop {
            let position = fold.meta.applied.position.next();
            let Some((stamp, batch)) = self.wal.entry(log, position.0).as_ref().and_then(log_entries::decode)
            else {
                break;
            };
            fold.apply(LoggedEntry { at: Tail { stamp, position }, batch })?;
        }
        let last = self.wal.last_index(log);
        let condition = match fold.meta.applied.position.0 {
            0 if is_damaged || last > 0 => ShardCondition::Damaged,
            0 => ShardCondition::Absent,
            applied if applied < last => ShardCondition::Outdated,
            applied if applied == last && self.has_manifest && self.wal.has_end_of(log) => {
                ShardCondition::Intact
            }
            _ => ShardCondition::Unverified,
        };
        Ok(SalvagedShard { db: &self.db, copy, fold, condition })
    }

    fn current_copy(&self, shard: ShardId) -> StateCopy {
        let register = self.wal.register(slots::STATES + u64::from(shard.0)).and_then(Generation::decode);
        let recorded = StateCopy { shard, generation: register.unwrap_or_default().number };
        // If the recorded copy was deleted, the record of its successor is lost.
        let successor = self.copies.iter().find(|copy| copy.shard == shard && **copy >= recorded);
        successor.copied().filter(|_| !self.wal.is_intact()).unwrap_or(recorded)
    }
}

fn run_summary(key: &[u8], value: &[u8]) -> Option<RunSummary> {
    let meta = (key == keys::META).then(|| ShardMeta::decode(value))??;
    Some(RunSummary { position: meta.applied.position.0, weight: meta.total_bytes() })
}

impl SalvagedShard<'_> {
    /// Returns the last log entry that the state includes.
    pub fn tail(&self) -> Tail {
        self.fold.meta.applied
    }

    /// Returns the namespaces that have rows.
    pub fn namespaces(&self) -> impl Iterator<Item = &String> {
        self.fold.meta.bytes.keys()
    }

    /// Returns the next rows, keyed by namespace. An empty page is the end. Blocks on disk I/O.
    pub fn rows_after(&self, key: Option<&Bytes>) -> Result<Vec<StateRow>, StateError> {
        let limit = ScanLimit { rows: usize::MAX, bytes: SNAPSHOT_PART_BYTES };
        let rows = frozen::read_page(
            self.db,
            self.copy,
            &self.fold.values,
            key.map(next_key).unwrap_or_default(),
            limit,
        )?;
        Ok(rows.into_iter().map(|(key, value)| StateRow { key, value }).collect())
    }
}
