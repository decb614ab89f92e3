//! Checksummed tables over sled, for data that can be rebuilt from the write-ahead log or from peers.
//!
//! sled's own checks are not enough: it treats a bad checksum as a torn tail and drops everything after it.
//! So every value carries our own checksum, and the database has a summary record with the number of entries
//! and the sum of their checksums. The summary is updated in the same batch as the entries, and verified
//! against all of them at every start. That detects entries that sled lost or mixed up. A rollback to an
//! older consistent state is detected by the checkpoint count. Rows that share a key prefix can form a group.
//! Each group has its own counters, so that only the damaged groups are lost (`counters`).
//!
//! ```text
//! sled key                                     sled value
//! table name, 0, key                           crc32 of key and value (4), value
//! table name, 1, key bytes (4), key, n (4)     the same, of chunk n of a large value (`large`)
//! "tallies", 0, group                          crc32 (4), entries (8), sum of their checksums (8)
//! 0, "shardloom"                               magic "SLOOMTAB", format version (4), length of name (4), name,
//!                                              checkpoints (8), entries (8), sum of their checksums (8), crc32 (4)
//! ```
//!
//! Numbers in keys are big-endian, so that they sort; all others are little-endian.
//!
//! In reading order: `error`, `summary`, `counters`, `metadata`, `large`. `engine`, `segments`, `open` and
//! `replacement` open or create a database. `sled_log`, `pages` and `rescue` read a database that sled must
//! not open.

mod counters;
mod engine;
mod error;
mod large;
mod metadata;
mod open;
mod pages;
mod replacement;
mod rescue;
mod segments;
mod sled_log;
mod summary;

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use parking_lot::RwLock;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::descriptors::open_with_retry;
use engine::{SledHandle, write};
pub use error::DbError;
pub use large::LARGE_BYTES_MAX;
use metadata::DbMetadata;
pub use open::{RecoveredDb, RecoveryOptions};
use summary::{DbSummary, SUMMARY_KEY};

use crate::data_dir::sync_dir;
use crate::space::DiskSpace;

/// The maximum size of a value, in bytes. It keeps sled's pages small enough for its segments (`segments`).
/// [`Table::put_large`] splits larger values.
pub const VALUE_BYTES_MAX: usize = 60 << 10;

/// The size of the checksum that precedes each value.
const CRC_BYTES: usize = 4;
/// The separator between a table's name and its keys.
const KEY_SEPARATOR: u8 = 0;

/// A database: a directory that holds several tables.
#[derive(Clone, Debug)]
pub struct Db {
    inner: Arc<DbInner>,
}

#[derive(Debug)]
struct DbInner {
    dir: PathBuf,
    /// Swapped when the database is replaced by a copy.
    sled: RwLock<SledHandle>,
    /// Serializes writers, because every change updates the metadata.
    metadata: Mutex<DbMetadata>,
}

/// An ordered table of checksummed values. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Table {
    inner: Arc<DbInner>,
    name: Vec<u8>,
}

/// Changes to one table that are applied atomically.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    changes: BTreeMap<Bytes, Option<Bytes>>,
    emptied_groups: Vec<Bytes>,
}

impl Batch {
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.insert(key.into(), Some(value.into()));
    }

    pub fn remove(&mut self, key: impl Into<Bytes>) {
        self.changes.insert(key.into(), None);
    }

    /// Declares that a group has no rows after this batch, so that rows missing from it no longer count as
    /// damage.
    pub fn mark_group_empty(&mut self, group: impl Into<Bytes>) {
        self.emptied_groups.push(group.into());
    }
}

impl Db {
    /// Returns a handle to a table. Tables need not be created. Fails if the name is empty or contains a byte
    /// below 32.
    pub fn table(&self, name: &str) -> Result<Table, DbError> {
        if name.is_empty() || name.bytes().any(|byte| byte < b' ') {
            return Err(DbError::TableName(name.to_owned()));
        }
        Ok(Table { inner: self.inner.clone(), name: name.as_bytes().to_vec() })
    }

    /// Makes all earlier writes durable, and returns the incremented checkpoint count. Blocks on disk I/O.
    /// After an error, the writes may or may not be durable.
    ///
    /// Persist the count in a WAL register (a small durable value): a database that opens with a lower
    /// count has lost data.
    pub fn checkpoint(&self) -> Result<u64, DbError> {
        let dir = &self.inner.dir;
        let mut metadata = self.inner.lock();
        let sled = self.inner.sled();
        let next = DbSummary { checkpoints: metadata.summary.checkpoints + 1, ..metadata.summary.clone() };
        run_sled(dir, "write", || sled.insert(SUMMARY_KEY, next.encode()))?;
        metadata.summary = next;
        sync(dir, &sled)?;
        Ok(metadata.summary.checkpoints)
    }

    /// Preallocates space for `bytes` of changes, because sled does not survive running out of space during a
    /// write. Leaves the write-ahead log's reserve untouched. The space stays with the database however full
    /// the disk gets. Allocates twice as much if possible, so that most calls only check. Blocks on disk I/O.
    ///
    /// Fails with [`DbError::NoSpace`] if there is not enough free space.
    pub fn reserve_space(&self, space: &DiskSpace, bytes: u64) -> Result<(), DbError> {
        self.reserve_space_with_headroom(space, bytes, 0)
    }

    /// Like [`Db::reserve_space`], but preallocates `headroom_bytes` more bytes for
    /// [`Db::reserve_space_for_removals`].
    pub fn reserve_space_with_headroom(
        &self,
        space: &DiskSpace,
        bytes: u64,
        headroom_bytes: u64,
    ) -> Result<(), DbError> {
        let needed_bytes = bytes + headroom_bytes;
        if self.preallocated_bytes()? >= needed_bytes {
            return Ok(());
        }
        let target_bytes = [needed_bytes + bytes, needed_bytes]
            .into_iter()
            .find(|target_bytes| space.leaves_wal_reserve(*target_bytes));
        self.preallocate(target_bytes)
    }

    /// Preallocates space for changes that free more than they use, in this database or in the log.
    /// They may use the headroom, then any space that the write-ahead log does not need for its next write.
    pub fn reserve_space_for_removals(
        &self,
        space: &DiskSpace,
        bytes: u64,
        headroom_bytes: u64,
    ) -> Result<(), DbError> {
        let result = self.reserve_space_with_headroom(space, bytes, headroom_bytes);
        match result {
            Err(error) if error.is_no_space() && self.preallocated_bytes()? < bytes => {
                self.preallocate(Some(bytes).filter(|bytes| space.leaves_minimum_wal_space(*bytes)))
            }
            Err(error) if error.is_no_space() => Ok(()),
            result => result,
        }
    }

    /// Returns the number of bytes allocated past the end of the database file.
    fn preallocated_bytes(&self) -> Result<u64, DbError> {
        let dir = &self.inner.dir;
        let stat = dir.join(SLED_FILE).metadata().map_err(DbError::io("stat", dir))?;
        Ok((stat.blocks() * BLOCK_BYTES).saturating_sub(stat.len() + FILE_METADATA_BYTES_MAX))
    }

    /// Allocates `target_bytes` bytes past the end of the file.
    fn preallocate(&self, target_bytes: Option<u64>) -> Result<(), DbError> {
        let dir = &self.inner.dir;
        let no_space = || DbError::NoSpace { dir: dir.clone() };
        let target_bytes = target_bytes.ok_or_else(no_space)? + FILE_METADATA_BYTES_MAX;
        let file = dir.join(SLED_FILE);
        let end = file.metadata().map_err(DbError::io("stat", dir))?.len();
        let file =
            open_with_retry(|| File::options().write(true).open(&file)).map_err(DbError::io("open", dir))?;
        match rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, end, target_bytes) {
            // If the file system cannot preallocate, the free space check has to suffice.
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(Errno::NOSPC | Errno::DQUOT) => Err(no_space()),
            Err(error) => Err(DbError::io("reserve space for", dir)(error.into())),
        }
    }

    /// Returns the number of checkpoints so far. Creating the database is the first.
    pub fn checkpoints(&self) -> u64 {
        self.inner.lock().summary.checkpoints
    }
}

/// The unit in which the file system reports a file's disk usage.
const BLOCK_BYTES: u64 = 512;
/// The most metadata, in bytes, that the file system may count towards a file's disk usage.
const FILE_METADATA_BYTES_MAX: u64 = 1 << 20;

/// The name of sled's data file.
const SLED_FILE: &str = "db";

/// Makes all writes to sled durable.
fn sync(dir: &Path, sled: &sled::Db) -> Result<(), DbError> {
    run_sled(dir, "flush", || sled.flush())?;
    // sled calls sync_file_range, which does not flush the disk's cache.
    open_with_retry(|| File::open(dir.join(SLED_FILE)))
        .and_then(|file| file.sync_data())
        .map_err(DbError::io("fdatasync", dir))?;
    sync_dir(dir).map_err(DbError::io("sync", dir))
}

impl DbInner {
    fn sled(&self) -> sled::Db {
        sled::Db::clone(&self.sled.read())
    }

    fn lock(&self) -> MutexGuard<'_, DbMetadata> {
        self.metadata.lock().expect("the metadata lock is poisoned")
    }

    fn get(&self, full_key: &[u8]) -> Result<Option<Bytes>, DbError> {
        let entry = run_sled(&self.dir, "read", || self.sled().get(full_key))?;
        let Some(stored_value) = entry else { return Ok(None) };
        verify_crc(&self.dir, full_key, &stored_value)?;
        Ok(Some(Bytes::copy_from_slice(&stored_value[CRC_BYTES..])))
    }

    fn apply(&self, changes: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>) -> Result<(), DbError> {
        self.apply_with_emptied_groups(changes, &[])
    }

    /// Applies changes by full key, and updates the summary and the group counters. The groups in
    /// `emptied_groups` have no rows afterwards.
    fn apply_with_emptied_groups(
        &self,
        changes: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>,
        emptied_groups: &[Bytes],
    ) -> Result<(), DbError> {
        let mut metadata = self.lock();
        let sled = self.sled();
        let (mut update, mut batch, mut bytes) = (metadata.begin_update(), sled::Batch::default(), 0);
        for (full_key, value) in changes {
            bytes += full_key.len() + value.as_ref().map_or(0, Bytes::len);
            if let Some(old) = run_sled(&self.dir, "read", || sled.get(&full_key))? {
                update.remove(&metadata, &full_key, metadata.stored_crc(&self.dir, &full_key, &old)?);
                update.bytes -= (full_key.len() + old.len()) as i64;
                bytes += old.len();
            }
            match value {
                Some(value) if value.len() > VALUE_BYTES_MAX => {
                    return Err(DbError::TooLarge { bytes: value.len(), bytes_max: VALUE_BYTES_MAX });
                }
                Some(value) => {
                    let crc = crc(&full_key, &value);
                    update.add(&metadata, &full_key, crc);
                    update.bytes += (full_key.len() + CRC_BYTES + value.len()) as i64;
                    batch.insert(full_key, [&crc.to_le_bytes()[..], &value].concat());
                }
                None => batch.remove(full_key),
            }
        }
        emptied_groups.iter().for_each(|group| update.clear_group(&metadata, group));
        let summary = metadata.write_update(&update, &mut batch);
        write(&self.dir, "write", &sled, bytes, || sled.apply_batch(batch))?;
        metadata.commit_update(update, summary);
        Ok(())
    }
}

impl Table {
    fn full_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.name, &[KEY_SEPARATOR][..], key].concat()
    }

    /// Returns the value at `key`. Fails with [`DbError::Damaged`] on a checksum mismatch.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, DbError> {
        self.inner.get(&self.full_key(key))
    }

    /// Returns the length of the value at `key` without verifying or copying it. Fails with
    /// [`DbError::Damaged`] if the value is too short to have a checksum.
    pub fn value_bytes(&self, key: &[u8]) -> Result<Option<usize>, DbError> {
        let dir = &self.inner.dir;
        let entry = run_sled(dir, "read", || self.inner.sled().get(self.full_key(key)))?;
        let Some(stored_value) = entry else { return Ok(None) };
        let bytes = stored_value.len().checked_sub(CRC_BYTES);
        bytes.map(Some).ok_or_else(|| DbError::damaged(dir, "a value has no checksum"))
    }

    /// Sets a value of at most [`VALUE_BYTES_MAX`]. Durable after the next checkpoint. Changes nothing on
    /// error.
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), DbError> {
        self.inner.apply([(self.full_key(key), Some(Bytes::copy_from_slice(value)))])
    }

    /// Removes a value. Durable after the next checkpoint. Changes nothing on error.
    pub fn remove(&self, key: &[u8]) -> Result<(), DbError> {
        self.inner.apply([(self.full_key(key), None)])
    }

    /// Applies a batch atomically. Durable after the next checkpoint. Changes nothing on error.
    pub fn apply(&self, batch: Batch) -> Result<(), DbError> {
        let changes = batch.changes.into_iter().map(|(key, value)| (self.full_key(&key), value));
        self.inner.apply_with_emptied_groups(changes, &batch.emptied_groups)
    }

    /// Accepts the remaining rows of a damaged group as complete, and removes rows with bad checksums.
    /// Durable after the next checkpoint. Changes nothing on error.
    pub fn accept_data_loss(&self, group: &[u8]) -> Result<(), DbError> {
        let dir = &self.inner.dir;
        let mut metadata = self.inner.lock();
        let sled = self.inner.sled();
        let (mut update, mut batch) = (metadata.begin_update(), sled::Batch::default());
        update.clear_group(&metadata, group);
        let (mut rows, mut bytes) = (sled.scan_prefix(self.full_key(group)), 0);
        while let Some((full_key, stored_value)) = run_sled(dir, "read", || rows.next().transpose())? {
            bytes += full_key.len() + stored_value.len();
            match verify_crc(dir, &full_key, &stored_value) {
                Ok(crc) => update.add(&metadata, &full_key, crc),
                Err(_) => batch.remove(full_key),
            }
        }
        let summary = metadata.write_update(&update, &mut batch);
        write(dir, "write", &sled, bytes, || sled.apply_batch(batch))?;
        metadata.commit_update(update, summary);
        metadata.clear_damage(group);
        Ok(())
    }

    /// Returns up to `limit` rows with keys in `keys`, in order. Fails with [`DbError::Damaged`] on a
    /// checksum mismatch.
    pub fn scan(&self, keys: Range<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, DbError> {
        self.scan_full_keys(self.full_key(keys.start)..self.full_key(keys.end), limit)
    }

    /// Returns up to `limit` keys in `keys`, in order, without verifying their values.
    pub fn keys(&self, keys: Range<&[u8]>, limit: usize) -> Result<Vec<Bytes>, DbError> {
        let keys = self.full_key(keys.start)..self.full_key(keys.end);
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (mut entries, mut page) = (self.inner.sled().range(keys), Vec::new());
        while page.len() < limit
            && let Some((full_key, _)) = run_sled(&self.inner.dir, "read", || entries.next().transpose())?
        {
            page.push(Bytes::copy_from_slice(&full_key[self.name.len() + 1..]));
        }
        Ok(page)
    }

    /// Returns up to `limit` rows starting at `start`, in order. Fails with [`DbError::Damaged`] on a
    /// checksum mismatch.
    pub fn scan_from(&self, start: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, DbError> {
        let end = [&self.name, &[KEY_SEPARATOR + 1][..]].concat();
        self.scan_full_keys(self.full_key(start)..end, limit)
    }

    fn scan_full_keys(&self, keys: Range<Vec<u8>>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, DbError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let dir = &self.inner.dir;
        let (mut entries, mut page) = (self.inner.sled().range(keys), Vec::new());
        while page.len() < limit
            && let Some((full_key, stored_value)) = run_sled(dir, "read", || entries.next().transpose())?
        {
            verify_crc(dir, &full_key, &stored_value)?;
            let key = Bytes::copy_from_slice(&full_key[self.name.len() + 1..]);
            page.push((key, Bytes::copy_from_slice(&stored_value[CRC_BYTES..])));
        }
        Ok(page)
    }
}

/// Runs a sled operation and converts its errors and panics. sled may panic on damaged data.
fn run_sled<T>(dir: &Path, step: &'static str, run: impl FnOnce() -> sled::Result<T>) -> Result<T, DbError> {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(source))) => Err(DbError::io(step, dir)(source)),
        Ok(Err(error)) => Err(DbError::damaged(dir, error.to_string())),
        Err(_) => Err(DbError::damaged(dir, format!("sled failed to {step} the database"))),
    }
}

/// Returns the checksum of an entry. It covers the key, so that a value under the wrong key is detected.
fn crc(full_key: &[u8], value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(full_key.len() as u64).to_le_bytes());
    hasher.update(full_key);
    hasher.update(value);
    hasher.finalize()
}

/// Returns whether a row, which may be the summary, has a valid checksum.
fn is_intact(full_key: &[u8], stored_value: &[u8]) -> bool {
    if full_key == SUMMARY_KEY {
        DbSummary::is_intact(stored_value)
    } else {
        verify_crc(Path::new(""), full_key, stored_value).is_ok()
    }
}

/// Verifies an entry's stored checksum and returns it.
fn verify_crc(dir: &Path, full_key: &[u8], stored_value: &[u8]) -> Result<u32, DbError> {
    let mismatch = || {
        DbError::damaged(
            dir,
            format!("checksum mismatch in the value at {:?}", String::from_utf8_lossy(full_key)),
        )
    };
    let (stored_crc, value) = stored_value.split_first_chunk::<CRC_BYTES>().ok_or_else(mismatch)?;
    let stored_crc = u32::from_le_bytes(*stored_crc);
    if stored_crc == crc(full_key, value) { Ok(stored_crc) } else { Err(mismatch()) }
}
