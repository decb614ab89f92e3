//! Reads the shard state that releases up to format level 9 stored in sled, so that it can be migrated.
//!
//! The database is verified first, because sled would overwrite everything after a damaged message
//! (`sled_log`). If it is damaged, its intact rows are copied (`pages`, `rescue`), and `counters` finds the
//! incomplete groups.

mod counters;
mod pages;
mod rescue;
mod sled_log;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::engine::{SEGMENT_BYTES, SledHandle, open_when_unlocked};
use super::error::DbError;
use super::open::prepare;
use super::replacement::{self, OldDbAction, insert, replace, sibling, sync_parent};
use super::summary::{DbSummary, RowCounters, SUMMARY_KEY};
use super::{CRC_BYTES, SLED_FILE, run_sled, verify_crc};
use crate::space::DiskSpace;
use counters::{RowGrouping, ScanCounters};
use rescue::{DbRescue, summary_before};
use sled_log::scan_log;

/// The name of the database, and that of its table. A row's key starts with its group.
const NAME: &str = "state";
const TABLE: &str = "shards";
/// The suffix of a database whose migration is complete.
const MIGRATED_SUFFIX: &str = ".migrated";
/// The space needed for a copy, as a multiple of the size of its rows. sled rewrites pages while the copy is
/// filled.
const COPY_FACTOR: u64 = 3;
/// The fixed space overhead of a copy, in bytes.
const COPY_BYTES: u64 = 2 * SEGMENT_BYTES as u64;

/// The prefix of a row's key, big-endian.
type GroupId = u64;

/// An open and verified database of shard state.
#[derive(Debug)]
pub struct LegacyState {
    dir: PathBuf,
    sled: SledHandle,
    damaged: BTreeSet<Vec<u8>>,
    bytes: u64,
}

impl LegacyState {
    /// Opens the database in `dir`, and reads all of it. `checkpoints` is the count that it must have
    /// reached. A damaged database is replaced by a copy of its intact rows, and kept next to the copy.
    ///
    /// Fails, leaving the database unchanged, on a disk error or if there is no space for that copy.
    pub fn open(dir: &Path, checkpoints: u64, space: &DiskSpace) -> Result<LegacyState, DbError> {
        let staging_dir = prepare(dir, NAME)?;
        if !is_damaged(dir, checkpoints)? {
            match LegacyState::verify(dir) {
                Ok((state, Some(_))) => return Ok(state),
                Err(error) if !error.is_damaged() => return Err(error),
                _ => {}
            }
        }
        rebuild_from_intact_rows(dir, &staging_dir, space)?;
        Ok(LegacyState::verify(dir)?.0)
    }

    /// Counts all rows. Also returns the summary, if it is intact.
    fn verify(dir: &Path) -> Result<(LegacyState, Option<DbSummary>), DbError> {
        let (sled, grouping) = (open_when_unlocked(dir, SEGMENT_BYTES)?, grouping());
        let (mut summary, mut count, mut bytes) = (None, ScanCounters::default(), 0);
        let mut rows = sled.iter();
        while let Some((key, stored_value)) = run_sled(dir, "read", || rows.next().transpose())? {
            bytes += (key.len() + stored_value.len()) as u64;
            if key == SUMMARY_KEY {
                summary = match DbSummary::decode(dir, NAME, &stored_value) {
                    Err(error) if error.is_damaged() => None,
                    result => Some(result?),
                };
            } else if let Some(group) = grouping.row_group(&key) {
                let crc = stored_value.first_chunk().map_or(0, |crc| u32::from_le_bytes(*crc));
                count.groups.entry(group.to_vec()).or_default().add(crc);
                if !is_intact(&key, &stored_value) {
                    count.corrupt.insert(group.to_vec());
                }
            } else {
                count.ungrouped.add(verify_crc(dir, &key, &stored_value)?);
                let counters = RowCounters::decode(&stored_value[CRC_BYTES..]);
                count.stored_counters.extend(grouping.counters_group(&key).zip(counters));
            }
        }
        let damaged = count.damaged(summary.as_ref().map(|summary| summary.total));
        Ok((LegacyState { dir: dir.to_owned(), sled, damaged, bytes }, summary))
    }

    /// Returns the size of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the groups with missing, stale or corrupt rows.
    pub fn damaged_groups(&self) -> Vec<GroupId> {
        self.damaged.iter().filter_map(|group| Some(GroupId::from_be_bytes(*group.first_chunk()?))).collect()
    }

    /// Calls `visit` with the group, key and value of every intact row, in order.
    pub fn for_each_row(
        &self,
        mut visit: impl FnMut(GroupId, &[u8], &[u8]) -> Result<(), DbError>,
    ) -> Result<(), DbError> {
        let (grouping, mut rows) = (grouping(), self.sled.iter());
        while let Some((key, stored_value)) = run_sled(&self.dir, "read", || rows.next().transpose())? {
            if grouping.row_group(&key).is_some()
                && is_intact(&key, &stored_value)
                && let Some((group, key)) = key[TABLE.len() + 1..].split_first_chunk()
            {
                visit(GroupId::from_be_bytes(*group), key, &stored_value[CRC_BYTES..])?;
            }
        }
        Ok(())
    }

    /// Atomically removes the database, once its rows are durable elsewhere.
    pub fn remove(self) -> Result<(), DbError> {
        let LegacyState { dir, sled, .. } = self;
        drop(sled);
        remove_migrated(&dir)?;
        fs::rename(&dir, sibling(&dir, MIGRATED_SUFFIX)).map_err(DbError::io("remove", &dir))?;
        sync_parent(&dir)?;
        // NFS cannot remove a directory while sled is still closing its files.
        if let Err(error) = remove_migrated(&dir) {
            tracing::warn!(?error, "cannot remove the migrated database until the next start");
        }
        Ok(())
    }
}

/// Deletes the files that an interrupted [`LegacyState::remove`] has left behind.
pub fn remove_migrated(dir: &Path) -> Result<(), DbError> {
    let migrated = sibling(dir, MIGRATED_SUFFIX);
    if migrated.exists() { fs::remove_dir_all(migrated).map_err(DbError::io("remove", dir)) } else { Ok(()) }
}

/// Deletes the damaged databases that [`LegacyState::open`] has kept. Call it once all data is recovered.
pub fn remove_damaged_copies(dir: &Path) -> Result<(), DbError> {
    replacement::remove_damaged(dir)
}

fn grouping() -> RowGrouping {
    RowGrouping::new(TABLE, size_of::<GroupId>())
}

/// Returns whether a row, which may be the summary, has a valid checksum.
fn is_intact(full_key: &[u8], stored_value: &[u8]) -> bool {
    if full_key == SUMMARY_KEY {
        DbSummary::is_intact(stored_value)
    } else {
        verify_crc(Path::new(""), full_key, stored_value).is_ok()
    }
}

/// Opens sled's data file, creating an empty one if it is missing.
fn open_file(dir: &Path) -> Result<File, DbError> {
    let mut options = File::options();
    let open_result = options.read(true).write(true).create(true).truncate(false).open(dir.join(SLED_FILE));
    open_result.map_err(DbError::io("open", dir))
}

/// Returns whether sled's log is damaged before the required checkpoint. Anything after that checkpoint may
/// have been torn by a crash.
fn is_damaged(dir: &Path, checkpoints: u64) -> Result<bool, DbError> {
    let file = open_file(dir)?;
    let scan = scan_log(&file, SEGMENT_BYTES).map_err(DbError::io("read", dir))?;
    let Some(damage) = scan.damage else { return Ok(scan.segments.is_empty()) };
    let earlier_summary =
        summary_before(&file, SEGMENT_BYTES, &scan, damage).map_err(DbError::io("read", dir))?;
    let earlier_summary = earlier_summary.and_then(|bytes| DbSummary::decode(dir, NAME, &bytes).ok());
    Ok(earlier_summary.is_none_or(|summary| summary.checkpoints < checkpoints))
}

/// Replaces a damaged database with a new one that holds all intact rows.
fn rebuild_from_intact_rows(dir: &Path, staging_dir: &Path, space: &DiskSpace) -> Result<(), DbError> {
    let file = open_file(dir)?;
    let scan = scan_log(&file, SEGMENT_BYTES).map_err(DbError::io("read", dir))?;
    let rescue = DbRescue::find_leaves(file, SEGMENT_BYTES, &scan).map_err(DbError::io("read", dir))?;
    let bytes = rescue.bytes;
    tracing::error!(dir = %dir.display(), bytes, "database is damaged; copying the intact rows");
    if !space.leaves_wal_reserve(COPY_FACTOR * rescue.bytes + COPY_BYTES) {
        return Err(DbError::NoSpace { dir: dir.to_path_buf() });
    }
    let new_db = replace(dir, staging_dir, OldDbAction::Keep, |new_db| {
        let lost = rescue.for_each_row(dir, |key, stored_value| insert(dir, new_db, key, stored_value))?;
        tracing::error!(dir = %dir.display(), lost, "skipped rows that failed verification");
        Ok(())
    });
    new_db.map(drop)
}
