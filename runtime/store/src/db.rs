//! Checksummed tables over sled, for a node's identity and its snapshots of the control state.
//!
//! sled's own checks are not enough: it treats a bad checksum as a torn tail and drops everything after it.
//! So every value carries our own checksum, and the database has a summary record with the number of entries
//! and the sum of their checksums. The summary is updated in the same batch as the entries, and verified
//! against all of them at every start. That detects entries that sled lost or mixed up. A rollback to an
//! older consistent state is detected by the checkpoint count.
//!
//! ```text
//! sled key                                     sled value
//! table name, 0, key                           crc32 of key and value (4), value
//! table name, 1, key bytes (4), key, n (4)     the same, of chunk n of a large value (`large`)
//! 0, "shardloom"                               magic "SLOOMTAB", format version (4), length of name (4),
//! name,
//!                                              checkpoints (8), entries (8), sum of their checksums (8), crc32 (4)
//! ```
//!
//! Numbers in keys are big-endian, so that they sort; all others are little-endian.
//!
//! In reading order: `error`, `summary`, `large`. `engine`, `segments`, `open` and `replacement` open or
//! create a database, and `spare_copy` repairs it.
//! [`legacy`] reads the shard state that earlier releases stored in sled.

mod engine;
mod error;
mod large;
pub mod legacy;
mod open;
mod replacement;
mod segments;
mod spare_copy;
mod summary;

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use self::spare_copy::SpareCopy;
use crate::descriptors::open_with_retry;
use engine::{SledHandle, write};
pub use error::DbError;
pub use large::LARGE_BYTES_MAX;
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
    sled: SledHandle,
    /// Serializes writers, because every change updates the summary.
    summary: Mutex<DbSummary>,
}

/// An ordered table of checksummed values. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Table {
    inner: Arc<DbInner>,
    name: Vec<u8>,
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
    pub fn checkpoint(&self) -> Result<u64, DbError> {
        let dir = &self.inner.dir;
        let (mut summary, sled) = (self.inner.lock(), &self.inner.sled);
        let next = DbSummary { checkpoints: summary.checkpoints + 1, ..summary.clone() };
        run_sled(dir, "write", || sled.insert(SUMMARY_KEY, next.encode()))?;
        *summary = next;
        sync(dir, sled)?;
        SpareCopy::of(dir, sled, summary.checkpoints)?.write(dir)?;
        Ok(summary.checkpoints)
    }

    /// Preallocates space for `bytes` of changes, because sled does not survive running out of space during a
    /// write. Leaves the write-ahead log's reserve untouched. The space stays with the database however full
    /// the disk gets. Allocates twice as much if possible, so that most calls only check. Blocks on disk I/O.
    ///
    /// Fails with [`DbError::NoSpace`] if there is not enough free space.
    pub fn reserve_space(&self, space: &DiskSpace, bytes: u64) -> Result<(), DbError> {
        if self.preallocated_bytes()? >= bytes {
            return Ok(());
        }
        self.preallocate([2 * bytes, bytes].into_iter().find(|bytes| space.leaves_wal_reserve(*bytes)))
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
        self.inner.lock().checkpoints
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
    fn lock(&self) -> MutexGuard<'_, DbSummary> {
        self.summary.lock().expect("the summary lock is poisoned")
    }

    fn get(&self, full_key: &[u8]) -> Result<Option<Bytes>, DbError> {
        let entry = run_sled(&self.dir, "read", || self.sled.get(full_key))?;
        let Some(stored_value) = entry else { return Ok(None) };
        verify_crc(&self.dir, full_key, &stored_value)?;
        Ok(Some(Bytes::copy_from_slice(&stored_value[CRC_BYTES..])))
    }

    /// Applies changes by full key atomically, and updates the summary.
    fn apply(&self, changes: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>) -> Result<(), DbError> {
        let mut summary = self.lock();
        let (mut next, mut batch, mut bytes) = (summary.clone(), sled::Batch::default(), 0);
        for (full_key, value) in changes {
            bytes += full_key.len() + value.as_ref().map_or(0, Bytes::len);
            if let Some(old) = run_sled(&self.dir, "read", || self.sled.get(&full_key))? {
                next.total.remove(verify_crc(&self.dir, &full_key, &old)?);
                bytes += old.len();
            }
            match value {
                Some(value) if value.len() > VALUE_BYTES_MAX => {
                    return Err(DbError::TooLarge { bytes: value.len(), bytes_max: VALUE_BYTES_MAX });
                }
                Some(value) => {
                    let crc = crc(&full_key, &value);
                    next.total.add(crc);
                    batch.insert(full_key, [&crc.to_le_bytes()[..], &value].concat());
                }
                None => batch.remove(full_key),
            }
        }
        batch.insert(SUMMARY_KEY, next.encode());
        write(&self.dir, "write", &self.sled, bytes, || self.sled.apply_batch(batch))?;
        *summary = next;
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

    /// Sets a value of at most [`VALUE_BYTES_MAX`]. Durable after the next checkpoint. Changes nothing on
    /// error.
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), DbError> {
        self.inner.apply([(self.full_key(key), Some(Bytes::copy_from_slice(value)))])
    }

    /// Removes a value. Durable after the next checkpoint. Changes nothing on error.
    pub fn remove(&self, key: &[u8]) -> Result<(), DbError> {
        self.inner.apply([(self.full_key(key), None)])
    }

    /// Returns up to `limit` rows starting at `start`, in order. Fails with [`DbError::Damaged`] on a
    /// checksum mismatch.
    pub fn scan_from(&self, start: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, DbError> {
        let end = [&self.name, &[KEY_SEPARATOR + 1][..]].concat();
        let dir = &self.inner.dir;
        let (mut entries, mut page) = (self.inner.sled.range(self.full_key(start)..end), Vec::new());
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
