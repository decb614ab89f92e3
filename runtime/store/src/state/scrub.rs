//! Verifies whole tables, so that damage to rarely read rows is found while other replicas are still intact.

use std::fs::File;
use std::io::{self, BufReader};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use lsm_tree::checksum::ChecksummedWriter;
use rustix::fs::{Advice, fadvise};

use super::StateStore;
use super::table::{TableFile, is_damage};
use crate::db::DbError;
use crate::descriptors::open_with_retry;

/// The size of a read, in bytes.
const READ_BYTES: usize = 256 << 10;

/// One pass over the tables that existed at its start.
#[derive(Debug)]
pub struct Scrub {
    store: StateStore,
    remaining: Vec<Weak<TableFile>>,
}

impl StateStore {
    /// Starts a pass at a random table, so that a node that restarts often still covers all of them.
    pub fn scrub(&self) -> Scrub {
        let tables = self.inner.layout().tables();
        let unverified = tables.values().filter(|usage| !usage.is_damaged);
        let mut remaining: Vec<_> = unverified.map(|usage| Arc::downgrade(&usage.table)).collect();
        let first = getrandom::u32().unwrap_or(0) as usize % remaining.len().max(1);
        remaining.rotate_left(first);
        Scrub { store: self.clone(), remaining }
    }
}

impl Scrub {
    /// Verifies the next table, and repairs it if necessary. Returns its size, or `None` at the end of the
    /// pass. After an error, the next call tries the same table again.
    pub fn verify_next(&mut self) -> Result<Option<u64>, DbError> {
        let Some(next) = self.remaining.last() else { return Ok(None) };
        let (store, mut bytes) = (&self.store.inner, 0);
        if let Some(table) = next.upgrade() {
            if !is_intact(&table).map_err(DbError::io("verify", &table.path()))? {
                let _lock = store.compaction_lock.lock();
                store.repair(&table)?;
            }
            bytes = table.info.file_bytes;
        }
        store.scrubbed_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.remaining.pop();
        Ok(Some(bytes))
    }
}

pub(super) fn is_intact(table: &TableFile) -> io::Result<bool> {
    let mut hasher = ChecksummedWriter::new(io::sink());
    let result = open_with_retry(|| File::open(table.path())).and_then(|file| {
        // The page cache is only a copy. A table is synced, so all of its pages can be dropped.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut hasher)
    });
    match result {
        Err(error) if is_damage(&error) => Ok(false),
        result => result.map(|_| hasher.checksum().into_u128() == table.info.checksum),
    }
}
