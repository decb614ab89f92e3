//! Configures, opens and writes to sled, for all databases.
//!
//! sled splits its file into segments and writes each page contiguously. A page larger than a quarter of a
//! segment goes into a separate file, which is never synced and cannot be preallocated. So segments are sized
//! for the largest page that our limits allow. With sled's default of 512 KiB, three adjacent large values
//! would be too much.
//!
//! All databases in a process share sled's seven writer threads. At the end of a write, a thread waits for a
//! lock on its database. If the file has just shrunk, the lock holder waits for another thread to truncate
//! it. With all seven threads writing, that would deadlock. So `write` limits the amount of unwritten data: a
//! node has at most three databases, and one thread always stays free.

use std::fs::File;
use std::ops::Deref;
use std::path::Path;
use std::time::{Duration, Instant};

use super::error::DbError;
use super::{SLED_FILE, VALUE_BYTES_MAX, run_sled};
use crate::data_dir::sync_dir;
use crate::descriptors::open_with_retry;

/// The file in which sled stores its segment size and version.
const CONFIG_FILE: &str = "conf";
/// The length of a segment, in bytes. It cannot be changed for an existing database.
pub(super) const SEGMENT_BYTES: usize = 8 << 20;
/// The maximum length, in bytes, of a key stored next to values of [`VALUE_BYTES_MAX`].
const KEY_BYTES_MAX: usize = 4 << 10;
/// The most values that a sled page can hold temporarily. sled splits pages with more than 16 values, and
/// merges pages with fewer than 4 into their neighbours.
const PAGE_VALUES_MAX: usize = 24;
const _: () = assert!(PAGE_VALUES_MAX * (VALUE_BYTES_MAX + KEY_BYTES_MAX) < SEGMENT_BYTES / 4);

/// The size of sled's cache, in bytes. Its default is 1 GiB.
const CACHE_BYTES_MAX: u64 = 32 << 20;
/// The limit on bytes that sled has accepted but not yet written. It allows at most two writes in flight.
const UNWRITTEN_BYTES_MAX: i64 = SEGMENT_BYTES as i64;
/// A change of more bytes than this is preceded by a flush. sled truncates the file after earlier writes, but
/// after the change itself only once that is complete.
const LARGE_CHANGE_BYTES: usize = 1 << 20;
/// How long to wait for an earlier handle in this process to release the directory lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(5);

/// An open sled database that is safe to drop on a failed disk.
#[derive(Debug)]
pub(super) struct SledHandle {
    sled: sled::Db,
    file: File,
}

impl Deref for SledHandle {
    type Target = sled::Db;

    fn deref(&self) -> &sled::Db {
        &self.sled
    }
}

impl Drop for SledHandle {
    fn drop(&mut self) {
        // sled syncs its file when its last handle is dropped, and panics if that fails. Leak a handle in
        // that case.
        if self.file.sync_all().is_err() {
            std::mem::forget(self.sled.clone());
        }
    }
}

/// Opens or creates a database.
pub(super) fn open(dir: &Path, step: &'static str, segment_bytes: usize) -> Result<SledHandle, DbError> {
    let sled = run_sled(dir, step, || config(dir, segment_bytes).open())?;
    let file = open_with_retry(|| File::open(dir.join(SLED_FILE))).map_err(DbError::io(step, dir))?;
    // Wrap the database before the first sync, because an error drops it.
    let handle = SledHandle { sled, file };
    // sled never syncs this file, and cannot open the database if it is incomplete.
    let config_file = open_with_retry(|| File::open(dir.join(CONFIG_FILE)));
    config_file
        .and_then(|file| file.sync_all())
        .and_then(|()| sync_dir(dir))
        .map_err(DbError::io(step, dir))?;
    Ok(handle)
}

fn config(dir: &Path, segment_bytes: usize) -> sled::Config {
    let config = sled::Config::new().path(dir).segment_size(segment_bytes);
    config.flush_every_ms(None).cache_capacity(CACHE_BYTES_MAX)
}

/// Opens an existing database. sled releases its lock in the background, a moment after its last handle is
/// dropped. No other process can hold it, since the data directory has a lock of its own.
pub(super) fn open_when_unlocked(dir: &Path, segment_bytes: usize) -> Result<SledHandle, DbError> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match open(dir, "open", segment_bytes) {
            Err(DbError::Io { source, .. })
                if source.to_string().contains("could not acquire lock") && Instant::now() < deadline =>
            {
                std::thread::sleep(LOCK_POLL);
            }
            result => return result,
        }
    }
}

/// Runs a change that touches `bytes` of rows. Flushes if too much is still unwritten.
pub(super) fn write<T>(
    dir: &Path,
    step: &'static str,
    sled: &sled::Db,
    bytes: usize,
    change: impl FnOnce() -> sled::Result<T>,
) -> Result<T, DbError> {
    run_sled(dir, step, || {
        if bytes > LARGE_CHANGE_BYTES {
            sled.flush()?;
        }
        let change_output = change()?;
        if unwritten_bytes(sled)? > UNWRITTEN_BYTES_MAX {
            sled.flush()?;
        }
        Ok(change_output)
    })
}

/// Returns the number of bytes that sled has logged but not yet written. sled does not report this, so find
/// the end of its log by making a reservation and aborting it.
fn unwritten_bytes(sled: &sled::Db) -> sled::Result<i64> {
    /// Any page will do, because the reservation is aborted.
    const PAGE: sled::PageId = 1;
    let log = &sled.context.pagecache.log;
    let (end, _) = log.reserve(sled::LogKind::Free, PAGE, &(), &sled::pin())?.abort()?;
    Ok(end - log.stable_offset())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwritten_bytes_stay_limited() {
        let dir = tempfile::tempdir().unwrap();
        let sled = config(&dir.path().join("db"), SEGMENT_BYTES).open().unwrap();
        let value = vec![7; VALUE_BYTES_MAX];
        let mut peak = 0;
        for round in 0..3 {
            for number in 0..200_u32 {
                let key = (number * 7 % 200).to_be_bytes();
                let change = || if round == 1 { sled.remove(key) } else { sled.insert(key, &value[..]) };
                write(dir.path(), "write", &sled, value.len(), change).unwrap();
                peak = peak.max(unwritten_bytes(&sled).unwrap());
            }
        }
        // The measurement itself writes a few bytes.
        assert!(peak > 0 && peak < UNWRITTEN_BYTES_MAX + 1024, "{peak} bytes");
    }
}
