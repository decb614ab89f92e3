//! Table files, and the caches through which they are read.
//!
//! A table's keys are the group ID (big-endian), followed by the row's key. Each key occurs once, so all
//! sequence numbers are 0.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use lsm_tree::table::filter::standard_bloom::Builder as BloomBuilder;
use lsm_tree::{Cache, Checksum, InternalValue, SeqNo, Slice, Table, ValueType};
use parking_lot::{Mutex, RwLock};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};

use super::{GroupId, ReadError};
use crate::db::DbError;
use crate::descriptors::open_with_retry;
use crate::sectors;

const TABLE_EXTENSION: &str = "table";
/// The extension of a damaged table whose loss was accepted.
const DAMAGED_EXTENSION: &str = "damaged";
/// The length of the group ID at the start of a key.
pub(super) const GROUP_BYTES: usize = size_of::<GroupId>();
/// The length of the end of a table that contains its table of contents.
const TAIL_BYTES: u64 = 512;
/// The approximate memory of a full-size open table, which is mostly its top-level indexes.
const OPEN_TABLE_BYTES: u64 = 8 << 10;
/// The limits for [`Access::Bulk`]. They hold the inputs of one merge.
const BULK_CACHE_BYTES: u64 = 4 << 20;
const BULK_TABLES_MAX: u64 = 32;
/// The margin by which a block cache may exceed twice the size of all tables. It keeps the cache of a nearly
/// empty store from being replaced after every compaction.
const CACHE_SLACK_BYTES: u64 = 1 << 20;

/// A row or a tombstone.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The key, including the group ID.
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
}

impl Entry {
    pub(super) fn group(&self) -> GroupId {
        self.key.first_chunk().map_or(0, |id| GroupId::from_be_bytes(*id))
    }
}

impl From<InternalValue> for Entry {
    fn from(item: InternalValue) -> Entry {
        let value = (item.key.value_type == ValueType::Value).then(|| item.value.into());
        Entry { key: item.key.user_key.into(), value }
    }
}

impl From<Entry> for InternalValue {
    fn from(Entry { key, value }: Entry) -> InternalValue {
        match value {
            Some(value) => InternalValue::from_components(key, value, 0, ValueType::Value),
            None => InternalValue::new_tombstone(key, 0),
        }
    }
}

/// Returns the key under which a row is stored.
pub(super) fn full_key(group: GroupId, key: &[u8]) -> Bytes {
    let mut full_key = BytesMut::with_capacity(GROUP_BYTES + key.len());
    full_key.put_u64(group);
    full_key.put_slice(key);
    full_key.freeze()
}

/// Returns a key above all keys of a group. The last group ID is reserved for this purpose.
pub(super) fn group_end(group: GroupId) -> Bytes {
    full_key(group.saturating_add(1), &[])
}

/// Returns the number of file descriptors that a store with this cache size keeps open for tables.
pub fn open_tables_max(cache_bytes: u64) -> u64 {
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (cache_bytes / 8 / OPEN_TABLE_BYTES).min(descriptors / 8).max(2 * BULK_TABLES_MAX)
}

/// The cache that a read uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Cached,
    /// A small separate cache, so that reading a whole group evicts nothing that calls need.
    Bulk,
}

struct TableCache {
    blocks: Arc<Cache>,
    open_tables: quick_cache::sync::Cache<u64, Table>,
    tables_max: u64,
}

impl TableCache {
    fn new(block_bytes: u64, tables_max: u64) -> Arc<TableCache> {
        let blocks = Arc::new(Cache::with_capacity_bytes(block_bytes));
        let open_tables = quick_cache::sync::Cache::new(tables_max as usize);
        Arc::new(TableCache { blocks, open_tables, tables_max })
    }
}

/// The directory of the tables.
pub(super) struct TableDir {
    path: PathBuf,
    next_id: AtomicU64,
    /// The total size of the tables that are in use.
    file_bytes: AtomicU64,
    /// Indexed by [`Access`].
    caches: [RwLock<Arc<TableCache>>; 2],
}

impl fmt::Debug for TableDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

/// Returns the IDs of the table files in `dir`.
pub(super) fn list(dir: &Path) -> Result<Vec<u64>, DbError> {
    list_with_extension(dir, TABLE_EXTENSION)
}

fn list_with_extension(dir: &Path, extension: &str) -> Result<Vec<u64>, DbError> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(dir).map_err(DbError::io("list", dir))? {
        let name = entry.map_err(DbError::io("list", dir))?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(extension)?.strip_suffix('.'));
        ids.extend(stem.and_then(|stem| stem.parse::<u64>().ok()));
    }
    Ok(ids)
}

impl TableDir {
    /// Of `cache_bytes`, five eighths hold blocks and one eighth holds open tables. The row cache has the
    /// rest.
    pub(super) fn new(path: &Path, cache_bytes: u64, existing_ids: &[u64]) -> TableDir {
        let caches = [
            TableCache::new(cache_bytes / 8 * 5, open_tables_max(cache_bytes) - BULK_TABLES_MAX),
            TableCache::new(BULK_CACHE_BYTES, BULK_TABLES_MAX),
        ];
        let (next_id, file_bytes) = (AtomicU64::new(1), AtomicU64::new(0));
        let dir = TableDir { path: path.to_owned(), next_id, file_bytes, caches: caches.map(RwLock::new) };
        dir.skip_ids(existing_ids.iter().copied());
        dir
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Ensures that these IDs are not assigned again.
    pub(super) fn skip_ids(&self, ids: impl Iterator<Item = u64>) {
        self.next_id.fetch_max(ids.max().unwrap_or(0) + 1, Ordering::Relaxed);
    }

    pub(super) fn allocate_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn file_name(id: u64) -> String {
        format!("{id}.{TABLE_EXTENSION}")
    }

    pub(super) fn table_path(&self, id: u64) -> PathBuf {
        self.path.join(TableDir::file_name(id))
    }

    pub(super) fn cached_bytes(&self) -> u64 {
        self.caches.iter().map(|cache| cache.read().blocks.size()).sum()
    }

    /// Removes a dropped table from the caches.
    ///
    /// `lsm-tree` cannot remove a table's blocks, so a small state that changes often would fill a cache with
    /// them. A cache that must consist mostly of such blocks is therefore replaced.
    fn release(&self, table: &TableInfo) {
        let file_bytes = self.file_bytes.fetch_sub(table.file_bytes, Ordering::Relaxed) - table.file_bytes;
        for slot in &self.caches {
            let cache = Arc::clone(&slot.read());
            cache.open_tables.remove(&table.id);
            if cache.blocks.size() > 2 * file_bytes + CACHE_SLACK_BYTES {
                *slot.write() = TableCache::new(cache.blocks.capacity(), cache.tables_max);
            }
        }
    }

    /// Deletes tables that a crash has left behind.
    pub(super) fn remove_unused(&self, mut ids: impl Iterator<Item = u64>) -> Result<(), DbError> {
        let result = ids.try_for_each(|id| match fs::remove_file(self.table_path(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        });
        result.map_err(DbError::io("remove an unused table of", &self.path))
    }

    pub(super) fn remove_damaged(&self) -> Result<(), DbError> {
        let mut ids = list_with_extension(&self.path, DAMAGED_EXTENSION)?.into_iter();
        let result =
            ids.try_for_each(|id| fs::remove_file(self.table_path(id).with_extension(DAMAGED_EXTENSION)));
        result.map_err(DbError::io("remove a damaged table of", &self.path))
    }
}

/// The manifest's description of a table.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct TableInfo {
    pub(super) id: u64,
    pub(super) file_bytes: u64,
    /// The size of all entries, in the unit of [`Size::bytes`](super::layout::Size).
    pub(super) entry_bytes: u64,
    /// The XXH3 hash of the file.
    pub(super) checksum: u128,
    /// The CRC-32 of the file's last bytes. `lsm-tree` allocates memory for the table of contents before it
    /// has verified its length.
    pub(super) tail_crc: u32,
    /// In Unix seconds.
    pub(super) created_at: u64,
}

/// Returns the CRC-32 of the last bytes of a table.
pub(super) fn tail_crc(file: &File, file_bytes: u64) -> io::Result<u32> {
    let mut tail = vec![0; file_bytes.min(TAIL_BYTES) as usize];
    file.read_exact_at(&mut tail, file_bytes.saturating_sub(TAIL_BYTES))?;
    Ok(crc32fast::hash(&tail))
}

/// The fate of a table's file when its last user is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposal {
    Keep,
    Delete,
    /// Rows were lost, so the file is retained for manual recovery.
    Quarantine,
}

/// A table on the disk. It is opened on demand.
#[derive(Debug)]
pub(super) struct TableFile {
    pub(super) info: TableInfo,
    dir: Arc<TableDir>,
    disposal: Mutex<Disposal>,
}

impl TableFile {
    pub(super) fn new(dir: &Arc<TableDir>, info: TableInfo, disposal: Disposal) -> TableFile {
        dir.file_bytes.fetch_add(info.file_bytes, Ordering::Relaxed);
        TableFile { info, dir: Arc::clone(dir), disposal: Mutex::new(disposal) }
    }

    /// Replaces the description, once the table is completely written.
    pub(super) fn set_info(&mut self, info: TableInfo) {
        self.dir.file_bytes.fetch_add(info.file_bytes - self.info.file_bytes, Ordering::Relaxed);
        self.info = info;
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.table_path(self.info.id)
    }

    pub(super) fn set_disposal(&self, disposal: Disposal) {
        *self.disposal.lock() = disposal;
    }

    /// Returns the entry of a key, if the table has one.
    pub(super) fn get(self: &Arc<Self>, key: &[u8], access: Access) -> Result<Option<Entry>, ReadError> {
        let item = self.open(access)?.get(key, SeqNo::MAX, BloomBuilder::get_hash(key));
        Ok(item.map_err(|error| self.read_error(error))?.map(Entry::from))
    }

    /// Iterates over the entries in `start..end`.
    pub(super) fn range(
        self: &Arc<Self>,
        start: Bytes,
        end: Bytes,
        access: Access,
    ) -> Result<Entries, ReadError> {
        let range = (Bound::Included(Slice::from(start)), Bound::Excluded(Slice::from(end)));
        let (items, table) = (self.open(access)?.range(range), Arc::clone(self));
        Ok(Box::new(items.map(move |item| item.map(Entry::from).map_err(|error| table.read_error(error)))))
    }

    fn open(self: &Arc<Self>, access: Access) -> Result<Table, ReadError> {
        let cache = Arc::clone(&self.dir.caches[access as usize].read());
        let TableCache { blocks, open_tables, .. } = &*cache;
        if let Some(table) = open_tables.get(&self.info.id) {
            return Ok(table);
        }
        let crc = open_with_retry(|| tail_crc(&File::open(self.path())?, self.info.file_bytes));
        if crc.map_err(|error| self.read_error(error.into()))? != self.info.tail_crc {
            return Err(ReadError::DamagedTable(Arc::clone(self)));
        }
        let checksum = Checksum::from_raw(self.info.checksum);
        let table = Table::recover(self.path(), checksum, 0, 0, Arc::clone(blocks), None, false, false);
        let table = table.map_err(|error| self.read_error(error))?;
        open_tables.insert(self.info.id, table.clone());
        Ok(table)
    }

    pub(super) fn read_error(self: &Arc<Self>, error: lsm_tree::Error) -> ReadError {
        match error {
            lsm_tree::Error::Io(error) if !is_damage(&error) => {
                DbError::io("read", &self.path())(error).into()
            }
            _ => ReadError::DamagedTable(Arc::clone(self)),
        }
    }
}

/// An iterator over a part of a table.
pub(super) type Entries = Box<dyn DoubleEndedIterator<Item = Result<Entry, ReadError>>>;

/// Returns whether an error means that a file is missing, too short or unreadable.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof | ErrorKind::InvalidInput)
        || sectors::is_unreadable(error)
}

impl Drop for TableFile {
    fn drop(&mut self) {
        self.dir.release(&self.info);
        let result = match *self.disposal.get_mut() {
            Disposal::Keep => return,
            Disposal::Delete => fs::remove_file(self.path()),
            Disposal::Quarantine => fs::rename(self.path(), self.path().with_extension(DAMAGED_EXTENSION)),
        };
        if let Some(error) = result.err().filter(|error| error.kind() != ErrorKind::NotFound) {
            tracing::warn!(file = %self.path().display(), %error, "cannot remove a table until the next start");
        }
    }
}
