//! Opens the state database and checks each shard's position against the write-ahead log. It reads one row
//! per shard. The other rows are verified when they are read, and in the background.
//!
//! Damage affects only the state of the shards that it hits. Their logs and seals are in the write-ahead log,
//! and remain intact. If a log is still complete, the state is rebuilt from it. Otherwise the replica
//! continues without its state until the owner sends a snapshot, and the damaged data is retained until then.
//! Missing state is detected again on every start, from the data on disk.
//!
//! A log that ends before the state has lost acknowledged entries, and its seals with them. All replicas on
//! the disk are then discarded and the disk gets a new ID, so that the cluster treats it as a new disk and
//! rebuilds its replicas.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_sharding::ids::{DiskId, Epoch, Position, ShardId, Tail};
use shardloom_store::db::legacy;
use shardloom_store::state::{StateStore, StoreOptions};
use shardloom_store::{DataDir, Db, DiskSpace, LogId, Record, Wal};
use tokio::runtime::Handle;

use super::db::StateDb;
use super::error::StateError;
use super::generations::Generation;
use super::keys::{self, StateCopy};
use super::meta::ShardMeta;
use super::migration;
use crate::slots;

/// The database's directory within the data directory.
pub(crate) const NAME: &str = "state";
/// The directory that releases up to format level 9 used.
pub(crate) const LEGACY_NAME: &str = "state.db";
/// The number of records per submission, within the write-ahead log's limit.
const RECORDS_MAX: usize = 10_000;

/// The result of opening the database.
#[derive(Debug)]
pub(crate) struct OpenedStateDb {
    pub(crate) db: StateDb,
    /// The disk ID of this node's replicas.
    pub(crate) disk: DiskId,
    /// Copies that are no longer in use.
    pub(crate) garbage: Vec<StateCopy>,
}

/// Whether other nodes could restore data that this disk has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerAvailability {
    /// The cluster has other members.
    Known,
    /// The cluster has no other node.
    None,
}

/// Opens the database, and handles damage as described in the module docs. Blocks on disk I/O, so it must be
/// called on a blocking thread inside a runtime.
///
/// Fails if the disk fails or is too full, or if data is missing that no other node could restore. In that
/// case nothing is changed.
pub(crate) fn open(
    dir: &DataDir,
    wal: &Wal,
    wal_disk: DiskId,
    space: &DiskSpace,
    peers: PeerAvailability,
    cache_bytes: u64,
) -> Result<OpenedStateDb, StateError> {
    let disk = wal.register(slots::DISK).and_then(|value| value.first_chunk().copied());
    let disk = disk.map_or(wal_disk, |bytes| DiskId(u64::from_le_bytes(bytes)));
    let counted = wal.register(slots::STATE_CHECKPOINTS).and_then(|value| value.first_chunk().copied());
    let counted = counted.map_or(0, u64::from_le_bytes);
    let is_purged = |log: &LogId| log.as_shard().is_some() && wal.purged_index(*log).unwrap_or(0) > 0;
    let (path, legacy_path) = (dir.join(NAME), dir.join(LEGACY_NAME));
    let exists = path.exists() || Db::exists(&legacy_path);
    if peers == PeerAvailability::None && !exists && wal.logs().iter().any(is_purged) {
        return Err(StateError::Missing { path });
    }
    let options = StoreOptions { cache_bytes, weigh: keys::weigh, ..StoreOptions::default() };
    let store = match StateStore::open(&path, space, options) {
        Err(error) if error.is_damaged() && peers == PeerAvailability::Known => {
            let aside = dir.move_aside(NAME)?;
            tracing::error!(%error, put_aside = %aside.display(), "treating all shard state on this disk as lost");
            StateStore::open(&path, space, options)?
        }
        result => result?,
    };
    migration::run(&legacy_path, counted, space, &store)?;
    let db = StateDb::new(store, space);
    let mut verifier = DbVerifier { db: &db, wal, garbage: Vec::new(), rebuilt: Vec::new() };
    if let Some(ahead) = verifier.check()? {
        if peers == PeerAvailability::None {
            return Err(StateError::LogLost { shard: ahead });
        }
        drop(db);
        let disk = reset_disk(dir, wal, disk, ahead)?;
        let db = StateDb::new(StateStore::open(&path, space, options)?, space);
        return Ok(OpenedStateDb { db, disk, garbage: Vec::new() });
    }
    let DbVerifier { garbage, rebuilt, .. } = verifier;
    log_damage(&db, peers, rebuilt.len());
    write(wal, rebuilt)?;
    if db.damaged_copies().is_empty() && db.damaged().is_empty() {
        db.store.remove_leftover_files()?;
        legacy::remove_damaged_copies(&legacy_path)?;
    }
    Ok(OpenedStateDb { db, disk, garbage })
}

fn log_damage(db: &StateDb, peers: PeerAvailability, rebuilt: usize) {
    if rebuilt > 0 {
        tracing::warn!(shards = rebuilt, "rebuilding damaged shard state from the log");
    }
    let shards = db.damaged();
    if shards.is_empty() {
        return;
    }
    let shards = format!("{shards:?}");
    match peers {
        PeerAvailability::Known => {
            tracing::error!(shards, "shard state on this disk is damaged; fetching it from the shard owners")
        }
        PeerAvailability::None => tracing::error!(
            shards,
            "shard state is damaged, and no other node has a replica. These shards are unavailable, but \
             nothing was deleted. Restore a backup into a new cluster, or continue with the remaining data: \
             `shardloom repair shards --unavailable --accept-data-loss`"
        ),
    }
}

/// Verifies the database against the log.
struct DbVerifier<'a> {
    db: &'a StateDb,
    wal: &'a Wal,
    garbage: Vec<StateCopy>,
    /// The records to write for states that are rebuilt from their logs.
    rebuilt: Vec<Record>,
}

impl DbVerifier<'_> {
    /// Selects the current copy of every shard. Returns a shard whose state is ahead of its log, if there is
    /// one.
    fn check(&mut self) -> Result<Option<ShardId>, StateError> {
        let mut shards = BTreeSet::new();
        for copy in self.db.copies() {
            shards.insert(copy.shard);
            self.db.record_generation(copy);
            if generation(self.wal, copy.shard)?.number != copy.generation {
                self.garbage.push(copy);
            }
        }
        let states = slots::STATES..slots::STATES + (1 << 32);
        let registers = self.wal.registers(states).into_iter();
        shards.extend(registers.map(|(slot, _)| ShardId((slot - slots::STATES) as u32)));
        shards.extend(self.wal.logs().into_iter().filter_map(LogId::as_shard));
        for shard in shards {
            if self.check_shard(shard)? {
                return Ok(Some(shard));
            }
        }
        Ok(None)
    }

    /// Selects the current copy of a shard. Returns whether the copy is ahead of its log.
    fn check_shard(&mut self, shard: ShardId) -> Result<bool, StateError> {
        let Generation { number, base } = generation(self.wal, shard)?;
        let copy = StateCopy { shard, generation: number };
        let log = LogId::shard(shard);
        let purged_index = self.wal.purged_index(log).unwrap_or(0);
        let last = self.wal.last_index(log).unwrap_or(0);
        let (meta, intact) = match self.db.meta(copy) {
            // A copy without a meta record has not been flushed yet.
            Ok(meta) => (meta.unwrap_or_default(), true),
            Err(error) if error.is_damage() || matches!(error, StateError::Unreadable { .. }) => {
                (ShardMeta::default(), false)
            }
            Err(error) => return Err(error),
        };
        let applied = meta.applied.position.0;
        if intact && applied > last {
            return Ok(true);
        }
        if intact && applied >= purged_index && meta.applied >= base {
            self.db.adopt(copy, meta);
            return Ok(false);
        }
        if purged_index == 0 {
            // The log is complete, so rebuild from it.
            self.db.adopt(copy, ShardMeta::default());
            let (generation, old_copy) = self.db.reset(shard);
            self.rebuilt.push(generation.record(shard));
            self.garbage.push(old_copy);
            return Ok(false);
        }
        // Entries are plain puts and deletes, so reapplying them is safe.
        let applied =
            Some(meta.applied).filter(|applied| (purged_index..=last).contains(&applied.position.0));
        let unknown = Tail { stamp: Epoch(0), position: Position(purged_index) };
        self.db.adopt_damaged(copy, ShardMeta { applied: applied.unwrap_or(unknown), ..meta });
        Ok(false)
    }
}

fn generation(wal: &Wal, shard: ShardId) -> Result<Generation, StateError> {
    match wal.register(slots::STATES + u64::from(shard.0)) {
        None => Ok(Generation::default()),
        Some(value) => {
            Generation::decode(&value).ok_or(StateError::Unreadable { what: "generation register", shard })
        }
    }
}

/// Moves the database aside, and discards all replicas on this disk. Returns the disk's new ID.
fn reset_disk(dir: &DataDir, wal: &Wal, old_disk: DiskId, ahead: ShardId) -> Result<DiskId, StateError> {
    let aside = dir.move_aside(NAME)?;
    let disk = assign_new_disk_id(wal)?;
    tracing::error!(
        shard = %ahead, %old_disk, new_disk = %disk, put_aside = %aside.display(),
        "write-ahead log is missing entries that this shard's state depends on; assigning a new disk ID and \
         rebuilding all replicas from peers"
    );
    Ok(disk)
}

/// Assigns a new disk ID and discards all replicas. The ID is written first, so that a crash always leaves a
/// new disk.
fn assign_new_disk_id(wal: &Wal) -> Result<DiskId, StateError> {
    let random = getrandom::u64().map_err(|error| StateError::Random(error.to_string()))?;
    let disk = DiskId(random);
    let value = Bytes::copy_from_slice(&disk.0.to_le_bytes());
    let mut records =
        vec![Record::Set { slot: slots::DISK, value }, Record::Clear { slot: slots::STATE_CHECKPOINTS }];
    let states = slots::STATES..slots::STATES + (1 << 32);
    records.extend(wal.registers(states).into_iter().map(|(slot, _)| Record::Clear { slot }));
    let logs: Vec<LogId> = wal.logs();
    records.extend(logs.into_iter().filter(|log| log.as_shard().is_some()).map(|log| Record::Drop { log }));
    write(wal, records)?;
    Ok(disk)
}

/// Writes records, and waits until they are durable.
fn write(wal: &Wal, records: Vec<Record>) -> Result<(), StateError> {
    if records.is_empty() {
        return Ok(());
    }
    let handle = Handle::current();
    for records in records.chunks(RECORDS_MAX) {
        handle.block_on(async { wal.submit(records.to_vec()).await?.durable().await })?;
    }
    Ok(())
}
