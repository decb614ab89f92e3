//! The states of all shards on this disk: the store, plus per-shard metadata in memory.
//!
//! The database follows the logs. Each write covers a run of entries from one log, and includes the meta
//! record with the applied position. The log purges nothing before that write is durable.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::{RequestHistory, RequestId};
use shardloom_store::DiskSpace;
use shardloom_store::state::{Scan, StateStore, StoreStats};
use shardloom_threads::read_disk;
use tokio::sync::Notify;

use super::error::StateError;
use super::generations::Generation;
use super::keys::{self, StateCopy};
use super::meta::{self, ShardMeta, StoredReply};
use super::scan::PageRequest;

/// The copy of a shard's state that is in use, with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CurrentCopy {
    pub(crate) copy: StateCopy,
    pub(crate) meta: ShardMeta,
}

#[derive(Debug, Default)]
struct Catalog {
    /// The copies in use. A missing shard uses an empty generation 0.
    current: BTreeMap<ShardId, CurrentCopy>,
    /// Complete snapshots that are not installed yet.
    received: BTreeMap<StateCopy, ShardMeta>,
    /// The last generation assigned for each shard.
    newest: BTreeMap<ShardId, u32>,
    /// Shards whose current copy the protocol knows to be damaged or missing. The copy is neither read nor
    /// written.
    damaged: BTreeSet<ShardId>,
}

/// The states of all shards on this disk.
#[derive(Debug)]
pub(crate) struct StateDb {
    pub(super) store: StateStore,
    space: DiskSpace,
    catalog: Mutex<Catalog>,
    /// Held by the [`DbWriter`](super::db_writer::DbWriter).
    pub(super) writer_lock: Mutex<()>,
    /// Signalled when compaction may have new work.
    pub(super) changed: Notify,
}

impl StateDb {
    /// Creates the database. The caller selects the current copies with [`StateDb::adopt`].
    pub(super) fn new(store: StateStore, space: &DiskSpace) -> StateDb {
        let (catalog, writer_lock) = Default::default();
        StateDb { store, space: space.clone(), catalog, writer_lock, changed: Notify::new() }
    }

    pub(crate) fn stats(&self) -> StoreStats {
        self.store.stats()
    }

    pub(crate) fn space(&self) -> &DiskSpace {
        &self.space
    }

    fn catalog(&self) -> MutexGuard<'_, Catalog> {
        self.catalog.lock()
    }

    /// Returns every copy that has a row.
    pub(crate) fn copies(&self) -> Vec<StateCopy> {
        self.store.groups().into_iter().map(StateCopy::from_group).collect()
    }

    /// Returns the copies that have lost rows, whether or not the protocol knows of it.
    pub(super) fn damaged_copies(&self) -> Vec<StateCopy> {
        self.store.damaged_groups().into_iter().map(StateCopy::from_group).collect()
    }

    /// Returns the meta record of a copy, if it has one.
    pub(crate) fn meta(&self, copy: StateCopy) -> Result<Option<ShardMeta>, StateError> {
        let unreadable = StateError::Unreadable { what: "metadata record", shard: copy.shard };
        let record = self.store.get(copy.group(), keys::META)?;
        record.map(|record| ShardMeta::decode(&record).ok_or(unreadable)).transpose()
    }

    /// Makes a copy current at startup.
    pub(crate) fn adopt(&self, copy: StateCopy, meta: ShardMeta) {
        let mut catalog = self.catalog();
        catalog.record_generation(copy);
        catalog.current.insert(copy.shard, CurrentCopy { copy, meta });
    }

    /// Makes a copy current and marks it as damaged. It is later replaced, or its intact part is
    /// [accepted](super::repair::accept_loss).
    pub(crate) fn adopt_damaged(&self, copy: StateCopy, meta: ShardMeta) {
        self.adopt(copy, meta);
        self.catalog().damaged.insert(copy.shard);
    }

    /// Returns whether the shard's current copy is damaged.
    pub(crate) fn is_damaged(&self, shard: ShardId) -> bool {
        self.catalog().damaged.contains(&shard)
    }

    /// Marks a copy as damaged while the node runs. Returns whether it is current and was not marked before.
    /// The protocol must then be told at once.
    pub(crate) fn mark_damaged(&self, copy: StateCopy) -> bool {
        let is_damaged = self.store.damaged_groups().contains(&copy.group());
        let mut catalog = self.catalog();
        is_damaged && catalog.current_copy(copy.shard) == copy && catalog.damaged.insert(copy.shard)
    }

    /// Records that the loss in a copy has been accepted.
    pub(super) fn clear_damage(&self, copy: StateCopy) {
        let mut catalog = self.catalog();
        if catalog.current_copy(copy.shard) == copy {
            catalog.damaged.remove(&copy.shard);
        }
    }

    /// Returns the shards whose current copy is damaged.
    pub(crate) fn damaged(&self) -> Vec<ShardId> {
        self.catalog().damaged.iter().copied().collect()
    }

    /// Records an unused copy, so that its generation is not assigned again.
    pub(crate) fn record_generation(&self, copy: StateCopy) {
        self.catalog().record_generation(copy);
    }

    /// Returns the current copy and its applied position.
    pub(crate) fn current(&self, shard: ShardId) -> CurrentCopy {
        self.catalog().current(shard)
    }

    /// Returns the intact current copies, in order.
    pub(super) fn current_copies(&self) -> Vec<CurrentCopy> {
        let catalog = self.catalog();
        let copies =
            catalog.current.values().filter(|current| !catalog.damaged.contains(&current.copy.shard));
        copies.cloned().collect()
    }

    /// Records the new metadata of the copies that are still current.
    pub(super) fn record_commit(&self, written: Vec<CurrentCopy>) {
        let mut catalog = self.catalog();
        for current in written {
            if catalog.current_copy(current.copy.shard) == current.copy {
                catalog.current.insert(current.copy.shard, current);
            }
        }
        self.changed.notify_one();
    }

    fn get_row(&self, copy: StateCopy, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        match self.store.get_cached(copy.group(), key) {
            Some(value) => Ok(value),
            None => Ok(read_disk(|| self.store.get(copy.group(), key))?),
        }
    }

    fn scan_rows(&self, copy: StateCopy, scan: Scan<'_>) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        Ok(read_disk(|| self.store.scan(copy.group(), scan))?)
    }

    /// Returns a value by its [`keys::state_key`].
    pub(crate) fn get(&self, copy: StateCopy, state_key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.get_row(copy, &keys::value_key(state_key))
    }

    /// Returns a page of values by their [`keys::state_key`]. The rows of a bulk read are not cached.
    pub(super) fn page(
        &self,
        copy: StateCopy,
        page: &PageRequest,
        is_bulk: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let (start, end) = (keys::value_key(&page.keys.start), keys::value_key(&page.keys.end));
        let scan = Scan {
            start: &start,
            end: Some(&end),
            direction: page.direction,
            rows_max: page.limit.rows,
            // The prefix of each key must not count towards the limit.
            bytes_max: page.limit.bytes.saturating_add(page.limit.rows),
            is_bulk,
        };
        Ok(self.scan_rows(copy, scan)?.into_iter().map(|(key, value)| (key.slice(1..), value)).collect())
    }

    /// Returns the requests that may still be retried, as of the last applied entry or later.
    pub(crate) fn requests(&self, current: &CurrentCopy) -> Result<RequestHistory, StateError> {
        let copy = current.copy;
        let stored_requests = match self.get_row(copy, keys::REQUESTS)? {
            Some(bytes) => meta::decode_requests(&bytes)
                .ok_or(StateError::Unreadable { what: "idempotency record", shard: copy.shard })?,
            None => Default::default(),
        };
        let (last_position, mut requests) = stored_requests;
        if last_position < current.meta.applied.position {
            // A level 2 build has advanced the state, and recorded only the newest replies.
            for StoredReply { request, position, .. } in self.replies(copy)? {
                requests.record(RequestId(request), position, |_| ());
            }
        }
        Ok(requests)
    }

    /// Returns all stored replies.
    pub(crate) fn replies(&self, copy: StateCopy) -> Result<Vec<StoredReply>, StateError> {
        let rows =
            self.scan_rows(copy, Scan { start: &[keys::REPLIES], end: Some(&[keys::VALUES]), ..Scan::ALL })?;
        let mut replies = Vec::new();
        for (_, bytes) in &rows {
            replies.append(&mut read_page(copy, bytes)?);
        }
        Ok(replies)
    }

    /// Returns the replies that precede the one with this ordinal in its page.
    pub(super) fn partial_page(&self, copy: StateCopy, ordinal: u64) -> Result<Vec<StoredReply>, StateError> {
        let page = meta::page(ordinal);
        let bytes = self.get_row(copy, &[keys::REPLIES, meta::slot(page)])?;
        let mut replies = bytes.map_or(Ok(Vec::new()), |bytes| read_page(copy, &bytes))?;
        replies.retain(|reply| meta::page(reply.ordinal) == page && reply.ordinal < ordinal);
        Ok(replies)
    }

    /// Returns the rows of a copy from `start`, without its meta record, up to the row that reaches `bytes`.
    pub(crate) fn rows(
        &self,
        copy: StateCopy,
        start: &[u8],
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_rows(
            copy,
            Scan { start, end: Some(keys::META), bytes_max: bytes, is_bulk: true, ..Scan::ALL },
        )
    }

    /// Allocates a new copy for an incoming snapshot.
    pub(crate) fn allocate_copy(&self, shard: ShardId) -> StateCopy {
        let mut catalog = self.catalog();
        let copy = StateCopy { shard, generation: catalog.newest_generation(shard) + 1 };
        catalog.record_generation(copy);
        copy
    }

    /// Records that a snapshot is complete and durable.
    pub(crate) fn record_snapshot(&self, copy: StateCopy, meta: ShardMeta) {
        self.catalog().received.insert(copy, meta);
    }

    /// Makes a received snapshot current. Returns the generation to log and the old copy to delete. Fails if
    /// there is no such snapshot.
    pub(crate) fn install(&self, copy: StateCopy) -> Result<(Generation, StateCopy), StateError> {
        let mut catalog = self.catalog();
        let no_snapshot = StateError::NoSnapshot { shard: copy.shard, generation: copy.generation };
        let meta = catalog.received.remove(&copy).ok_or(no_snapshot)?;
        let generation = Generation { number: copy.generation, base: meta.applied };
        Ok((generation, catalog.replace(copy, meta)))
    }

    /// Replaces a shard's state with an empty copy. Returns the generation to log and the old copy to delete.
    pub(crate) fn reset(&self, shard: ShardId) -> (Generation, StateCopy) {
        let copy = self.allocate_copy(shard);
        let mut catalog = self.catalog();
        let generation = Generation { number: copy.generation, ..Generation::default() };
        (generation, catalog.replace(copy, ShardMeta::default()))
    }

    /// Forgets an unused snapshot. Its rows must be deleted separately.
    pub(crate) fn forget_snapshot(&self, copy: StateCopy) {
        self.catalog().received.remove(&copy);
    }

    /// Deletes unused copies. Blocks on disk I/O.
    pub(crate) fn delete(&self, copies: &[StateCopy]) -> Result<(), StateError> {
        let _lock = self.writer_lock.lock();
        let (stored, mut transaction) = (self.copies(), self.store.begin());
        let copies = copies.iter().filter(|copy| stored.binary_search(copy).is_ok());
        copies.for_each(|copy| transaction.clear(copy.group()));
        transaction.commit()?;
        self.changed.notify_one();
        if self.damaged().is_empty() && self.damaged_copies().is_empty() {
            self.store.remove_leftover_files()?;
        }
        Ok(())
    }
}

fn read_page(copy: StateCopy, bytes: &Bytes) -> Result<Vec<StoredReply>, StateError> {
    meta::decode_page(bytes).ok_or(StateError::Unreadable { what: "stored replies", shard: copy.shard })
}

impl Catalog {
    fn current(&self, shard: ShardId) -> CurrentCopy {
        let empty = || CurrentCopy { copy: StateCopy { shard, generation: 0 }, meta: ShardMeta::default() };
        self.current.get(&shard).cloned().unwrap_or_else(empty)
    }

    fn current_copy(&self, shard: ShardId) -> StateCopy {
        self.current.get(&shard).map_or(StateCopy { shard, generation: 0 }, |current| current.copy)
    }

    fn newest_generation(&self, shard: ShardId) -> u32 {
        self.newest.get(&shard).copied().unwrap_or(0)
    }

    fn record_generation(&mut self, copy: StateCopy) {
        let newest = self.newest.entry(copy.shard).or_default();
        *newest = copy.generation.max(*newest);
    }

    fn replace(&mut self, copy: StateCopy, meta: ShardMeta) -> StateCopy {
        self.damaged.remove(&copy.shard);
        let old_copy = self.current_copy(copy.shard);
        self.current.insert(copy.shard, CurrentCopy { copy, meta });
        old_copy
    }
}
