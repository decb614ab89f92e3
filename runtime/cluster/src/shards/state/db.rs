//! The states of all shards on this disk: one table in `state.db`, plus per-shard metadata in memory.
//!
//! The database follows the logs. Each write covers a run of entries from one log, and includes the meta
//! record with the applied position. Writes become durable at a checkpoint, and the log purges nothing before
//! then.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::{RequestHistory, RequestId};
use shardloom_store::db::RecoveryOptions;
use shardloom_store::{Batch, Db, DbError, DiskSpace, Table};
use tokio::sync::Notify;

use super::error::StateError;
use super::fold::Fold;
use super::generations::Generation;
use super::keys::{self, PREFIX_BYTES, StateCopy};
use super::limits::{
    DELETE_ROWS_MAX, FLUSH_RESERVE_BYTES, REQUESTS_STORED_BYTES_MAX, SCAN_PAGE_ROWS, STEP_RESERVE_BYTES,
};
use super::meta::{self, ShardMeta, StoredReply};
use super::meta_rows;
use super::scan::next_key;

/// The table of all states.
const TABLE: &str = "shards";
/// Sorts after every key, because no key has this byte after its prefix.
const AFTER_ALL: &[u8] = &[u8::MAX; PREFIX_BYTES + 1];
/// The offset of the [`keys::state_key`] within a value's key.
const STATE_KEY_OFFSET: usize = 9;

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
    /// Shards whose current copy is damaged or missing. The copy is neither read nor written.
    damaged: BTreeSet<ShardId>,
}

/// The states of all shards on this disk.
#[derive(Debug)]
pub(crate) struct StateDb {
    db: Db,
    table: Table,
    space: DiskSpace,
    catalog: Mutex<Catalog>,
    /// Signalled when a read detects damage.
    broken: Notify,
}

impl StateDb {
    /// Opens or creates the database, and returns the damaged copies in it. The caller selects the current
    /// copies with [`StateDb::adopt`]. Fails if the disk has no space to salvage the intact data. Blocks on
    /// disk I/O.
    pub(crate) fn open(
        dir: &Path,
        space: &DiskSpace,
        checkpoints: u64,
    ) -> Result<(StateDb, BTreeSet<StateCopy>), StateError> {
        let care = RecoveryOptions { table: TABLE, group_bytes: PREFIX_BYTES, checkpoints, space };
        let opened_db = Db::open_with_recovery(dir, "state", &care)?;
        let damaged_shards =
            opened_db.damaged.iter().filter_map(|group| Some(keys::split(group)?.0)).collect();
        let (db, table) = (opened_db.db.clone(), opened_db.db.table(TABLE)?);
        let db =
            StateDb { db, table, space: space.clone(), catalog: Mutex::default(), broken: Notify::new() };
        Ok((db, damaged_shards))
    }

    /// Deletes the retained files of a damaged database, once no state is missing. Blocks on disk I/O.
    pub(crate) fn delete_damaged_files(&self) -> Result<(), StateError> {
        Ok(self.db.remove_damaged_copies()?)
    }

    /// Reserves space for one write, so that the disk filling up during the write is harmless. Leaves the
    /// flush reserve untouched.
    fn reserve_space(&self) -> Result<(), StateError> {
        Ok(self.db.reserve_space_with_headroom(
            &self.space,
            STEP_RESERVE_BYTES,
            self.flush_reserve_bytes(),
        )?)
    }

    /// Reserves space for a write that lets the logs purge entries or deletes rows. May use the flush
    /// reserve.
    fn reserve_space_for_cleanup(&self) -> Result<(), StateError> {
        Ok(self.db.reserve_space_for_removals(&self.space, STEP_RESERVE_BYTES, self.flush_reserve_bytes())?)
    }

    /// Returns the size of the flush reserve, which is smaller on a disk with a small low watermark.
    fn flush_reserve_bytes(&self) -> u64 {
        FLUSH_RESERVE_BYTES.min(self.space.marks().low_bytes / 2)
    }

    pub(crate) fn space(&self) -> &DiskSpace {
        &self.space
    }

    fn catalog(&self) -> MutexGuard<'_, Catalog> {
        self.catalog.lock()
    }

    /// Completes when a read has detected damage. The node must then exit.
    pub(crate) async fn broken(&self) {
        self.broken.notified().await;
    }

    /// Passes a read result through, and signals `broken` if it reports damage.
    fn check_damage<T>(&self, read_result: Result<T, DbError>) -> Result<T, StateError> {
        if read_result.as_ref().is_err_and(DbError::is_damaged) {
            self.broken.notify_one();
        }
        Ok(read_result?)
    }

    /// Returns the number of checkpoints so far.
    pub(crate) fn checkpoints(&self) -> u64 {
        self.db.checkpoints()
    }

    /// Makes all earlier writes durable, and returns the new checkpoint count. Blocks on disk I/O.
    pub(crate) fn checkpoint(&self) -> Result<u64, StateError> {
        self.reserve_space_for_cleanup()?;
        Ok(self.db.checkpoint()?)
    }

    /// Reclaims the space of deleted rows, if that can be done quickly. Blocks on disk I/O.
    pub(crate) fn reclaim_space(&self) -> Result<(), StateError> {
        match self.db.compact_if_needed(&self.space) {
            Err(error) if error.is_no_space() => Ok(()),
            result => Ok(result?),
        }
    }

    /// Returns every copy that has a row. Reads one row per copy.
    pub(crate) fn copies(&self) -> Result<Vec<StateCopy>, StateError> {
        let (mut state_copies, mut start) = (Vec::new(), Bytes::new());
        while let Some(key) = self.table.keys(&start..AFTER_ALL, 1)?.pop() {
            let Some((copy, _)) = keys::split(&key) else {
                return Err(StateError::Unreadable { what: "row key", shard: ShardId(0) });
            };
            state_copies.push(copy);
            match copy.end() {
                Some(end) => start = end,
                None => break,
            }
        }
        Ok(state_copies)
    }

    /// Returns the meta record of a copy, if it has one.
    pub(crate) fn meta(&self, copy: StateCopy) -> Result<Option<ShardMeta>, StateError> {
        meta_rows::read(&self.table, copy)
    }

    /// Applies a batch together with the metadata that describes its result.
    fn apply_with_meta(&self, copy: StateCopy, meta: &ShardMeta, mut batch: Batch) -> Result<(), StateError> {
        meta_rows::write(&self.table, copy, meta, &mut batch)?;
        Ok(self.table.apply(batch)?)
    }

    /// Makes a copy current at startup.
    pub(crate) fn adopt(&self, copy: StateCopy, meta: ShardMeta) {
        let mut catalog = self.catalog();
        catalog.record_generation(copy);
        catalog.current.insert(copy.shard, CurrentCopy { copy, meta });
    }

    /// Makes a copy current and marks it as damaged. It is later replaced, or its intact part is
    /// [accepted](StateDb::accept).
    pub(crate) fn adopt_damaged(&self, copy: StateCopy, meta: ShardMeta) {
        self.adopt(copy, meta);
        self.catalog().damaged.insert(copy.shard);
    }

    /// Returns whether the shard's current copy is damaged.
    pub(crate) fn is_damaged(&self, shard: ShardId) -> bool {
        self.catalog().damaged.contains(&shard)
    }

    /// Durably continues with the intact part of a damaged copy, after an operator has accepted the loss.
    /// Blocks on disk I/O.
    pub(crate) fn accept(&self, shard: ShardId) -> Result<(), StateError> {
        let CurrentCopy { copy, mut meta } = self.current(shard);
        self.reserve_space_for_cleanup()?;
        self.table.accept_data_loss(&copy.row(&[]))?;
        // The recorded sizes and reply count still include the lost data.
        let replies = self.replies(copy)?;
        meta.replies = replies.iter().map(|stored_reply| stored_reply.ordinal + 1).max().unwrap_or(0);
        meta.bytes = self.count_sizes(copy)?;
        self.apply_with_meta(copy, &meta, Batch::default())?;
        self.checkpoint()?;
        tracing::warn!(
            %shard, bytes = meta.bytes.values().sum::<u64>(),
            "continuing with the intact part of a damaged shard state"
        );
        let mut catalog = self.catalog();
        catalog.damaged.remove(&shard);
        catalog.current.insert(shard, CurrentCopy { copy, meta });
        Ok(())
    }

    /// Recomputes the bytes of keys and values per workload.
    fn count_sizes(&self, copy: StateCopy) -> Result<BTreeMap<String, u64>, StateError> {
        let (mut sizes, mut start) = (BTreeMap::new(), Bytes::new());
        loop {
            let rows = self.rows(copy, &start, SCAN_PAGE_ROWS)?;
            let Some((last, _)) = rows.last() else { return Ok(sizes) };
            start = next_key(last);
            for (key, value) in &rows {
                if let Some((workload, key)) = keys::parse_value_key(key) {
                    *sizes.entry(workload.to_owned()).or_default() += (key.len() + value.len()) as u64;
                }
            }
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

    /// Writes the effect of a run of entries in one batch. Returns whether the copy is still current.
    pub(crate) fn store(&self, copy: StateCopy, fold: Fold) -> Result<bool, StateError> {
        self.reserve_space_for_cleanup()?;
        let Fold { meta: newest, mut requests, values, replies, .. } = fold;
        let mut batch = Batch::default();
        for (key, value) in values {
            match value {
                Some(value) => batch.put(copy.state(&key), value),
                None => batch.remove(copy.state(&key)),
            }
        }
        for (slot, page) in self.pages(copy, replies)? {
            batch.put(copy.replies_at(slot), meta::encode_page(&page));
        }
        requests.shrink_to_bytes(REQUESTS_STORED_BYTES_MAX);
        batch.put(copy.requests(), meta::encode_requests(newest.applied.position, &requests));
        self.apply_with_meta(copy, &newest, batch)?;
        let mut catalog = self.catalog();
        if catalog.current(copy.shard).copy != copy {
            return Ok(false);
        }
        catalog.current.insert(copy.shard, CurrentCopy { copy, meta: newest });
        Ok(true)
    }

    /// Returns a value by its [`keys::state_key`].
    pub(crate) fn get(&self, copy: StateCopy, state_key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.check_damage(self.table.get(&copy.state(state_key)))
    }

    /// Returns the length of a value.
    pub(crate) fn value_bytes(&self, copy: StateCopy, state_key: &[u8]) -> Result<Option<usize>, StateError> {
        self.check_damage(self.table.value_bytes(&copy.state(state_key)))
    }

    /// Returns at most `rows` values whose [`keys::state_key`] is in `start..end`, in order.
    pub(crate) fn page(
        &self,
        copy: StateCopy,
        start: &Bytes,
        end: &Bytes,
        rows: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let scanned_rows = self.check_damage(self.table.scan(&copy.state(start)..&copy.state(end), rows))?;
        Ok(scanned_rows.into_iter().map(|(key, value)| (key.slice(STATE_KEY_OFFSET..), value)).collect())
    }

    /// Returns the requests that may still be retried, as of the last applied entry or later.
    pub(crate) fn requests(&self, current: &CurrentCopy) -> Result<RequestHistory, StateError> {
        let copy = current.copy;
        let stored_requests = match self.check_damage(self.table.get(&copy.requests()))? {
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
        let range = copy.replies();
        let rows = self.check_damage(self.table.scan(&range.start..&range.end, usize::from(u8::MAX) + 1))?;
        let mut replies = Vec::new();
        for (_, bytes) in &rows {
            replies.append(&mut read_page(copy, bytes)?);
        }
        Ok(replies)
    }

    /// Returns the replies in a page slot.
    fn page_at(&self, copy: StateCopy, slot: u8) -> Result<Vec<StoredReply>, StateError> {
        match self.check_damage(self.table.get(&copy.replies_at(slot)))? {
            Some(bytes) => read_page(copy, &bytes),
            None => Ok(Vec::new()),
        }
    }

    /// Groups replies into pages by slot. A partly filled page keeps its existing replies.
    fn pages(
        &self,
        copy: StateCopy,
        replies: BTreeMap<u64, StoredReply>,
    ) -> Result<BTreeMap<u8, Vec<StoredReply>>, StateError> {
        let mut pages: BTreeMap<u8, Vec<StoredReply>> = BTreeMap::new();
        if let Some(first) = replies.keys().next().copied() {
            let page = meta::page(first);
            let mut partial = self.page_at(copy, meta::slot(page))?;
            partial.retain(|stored_reply| {
                meta::page(stored_reply.ordinal) == page && stored_reply.ordinal < first
            });
            pages.insert(meta::slot(page), partial);
        }
        for (ordinal, stored_reply) in replies {
            pages.entry(meta::slot(meta::page(ordinal))).or_default().push(stored_reply);
        }
        Ok(pages)
    }

    /// Returns at most `rows` rows of a copy from `start`, in order. Keys exclude the shard and generation
    /// prefix.
    pub(crate) fn rows(
        &self,
        copy: StateCopy,
        start: &[u8],
        rows: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let start = copy.row(start);
        let scanned_rows = match copy.end() {
            Some(end) => self.table.scan(&start..&end, rows),
            None => self.table.scan_from(&start, rows),
        };
        let scanned_rows = self.check_damage(scanned_rows)?;
        Ok(scanned_rows.into_iter().filter_map(|(key, value)| Some((keys::split(&key)?.1, value))).collect())
    }

    /// Allocates a new copy for an incoming snapshot.
    pub(crate) fn allocate_copy(&self, shard: ShardId) -> StateCopy {
        let mut catalog = self.catalog();
        let copy = StateCopy { shard, generation: catalog.newest_generation(shard) + 1 };
        catalog.record_generation(copy);
        copy
    }

    /// Writes the rows of a snapshot to its copy.
    pub(crate) fn write_snapshot_rows(
        &self,
        copy: StateCopy,
        rows: Vec<(Bytes, Bytes)>,
    ) -> Result<(), StateError> {
        self.reserve_space()?;
        let mut batch = Batch::default();
        for (key, value) in rows {
            batch.put(copy.row(&key), value);
        }
        Ok(self.table.apply(batch)?)
    }

    /// Durably completes a snapshot, and returns the new checkpoint count. Blocks on disk I/O.
    pub(crate) fn finish_snapshot(&self, copy: StateCopy, meta: ShardMeta) -> Result<u64, StateError> {
        self.reserve_space()?;
        self.apply_with_meta(copy, &meta, Batch::default())?;
        let checkpoints = self.checkpoint()?;
        self.catalog().received.insert(copy, meta);
        Ok(checkpoints)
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

    /// Deletes some rows of an unused copy. Returns true once none remain.
    pub(crate) fn delete_some(&self, copy: StateCopy) -> Result<bool, StateError> {
        self.reserve_space_for_cleanup()?;
        let start = copy.row(&[]);
        let rows = self.table.keys(&start..&copy.row(&[u8::MAX]), DELETE_ROWS_MAX)?;
        let is_done = rows.len() < DELETE_ROWS_MAX;
        let mut batch = Batch::default();
        rows.into_iter().for_each(|key| batch.remove(key));
        if is_done {
            batch.mark_group_empty(start);
        }
        self.table.apply(batch)?;
        Ok(is_done)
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

    fn newest_generation(&self, shard: ShardId) -> u32 {
        self.newest.get(&shard).copied().unwrap_or(0)
    }

    fn record_generation(&mut self, copy: StateCopy) {
        let newest = self.newest.entry(copy.shard).or_default();
        *newest = copy.generation.max(*newest);
    }

    fn replace(&mut self, copy: StateCopy, meta: ShardMeta) -> StateCopy {
        self.damaged.remove(&copy.shard);
        let old_copy = self.current(copy.shard).copy;
        self.current.insert(copy.shard, CurrentCopy { copy, meta });
        old_copy
    }
}
