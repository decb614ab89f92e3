//! Opens or creates a database, and detects which parts of it are damaged.

use std::fs::{self, File};
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use parking_lot::RwLock;

use super::counters::{GroupCounters, RowCounters, RowGrouping, ScanCounters};
use super::engine::{SEGMENT_BYTES, SledHandle, open, open_when_unlocked};
use super::error::DbError;
use super::metadata::DbMetadata;
use super::replacement::{self, OldDbAction, insert, prepare_staging_dir, replace, sync_parent};
use super::rescue::{DbRescue, summary_before};
use super::segments;
use super::sled_log::scan_log;
use super::summary::{DbSummary, SUMMARY_KEY};
use super::{CRC_BYTES, Db, DbInner, SLED_FILE, crc, is_intact, run_sled, verify_crc};
use crate::space::DiskSpace;

/// Log filters refer to this target, so it does not follow the module path.
const LOG_TARGET: &str = "shardloom_store::db::opening";

/// The file suffix of an unfinished sled snapshot, which sled would mistake for its newest one.
const UNFINISHED_SUFFIX: &str = ".generating";

/// A file is compacted when it is this many times the size of its rows. sled normally leaves about as much
/// garbage as data.
const WASTE_FACTOR: u64 = 3;
/// The additional garbage required for compaction, because small files are not worth copying.
const WASTE_BYTES: u64 = 64 << 20;
/// The same threshold for a full disk, where compaction pays off sooner.
const WASTE_FULL_BYTES: u64 = 24 << 20;
/// The largest database, in bytes of rows, that is compacted while in use. Writers block during the copy.
const ONLINE_COMPACTION_BYTES_MAX: u64 = 32 << 20;
/// The space needed for a copy, as a multiple of the size of its rows. sled rewrites pages while the copy is
/// filled.
const COPY_FACTOR: u64 = 3;
/// The fixed space overhead of a copy, in bytes.
const COPY_BYTES: u64 = 2 * SEGMENT_BYTES as u64;

/// Options for opening a database whose rows belong to groups that can be rebuilt independently, so that only
/// the damaged groups are lost.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryOptions<'a> {
    /// The table whose rows are grouped.
    pub table: &'a str,
    /// The length of the key prefix that identifies a group, in bytes.
    pub group_bytes: usize,
    /// The checkpoint count that the database must have reached.
    pub checkpoints: u64,
    pub space: &'a DiskSpace,
}

/// The result of [`Db::open_with_recovery`].
#[derive(Debug)]
pub struct RecoveredDb {
    pub db: Db,
    /// Groups with missing, stale or corrupt rows.
    pub damaged: Vec<Bytes>,
}

impl Db {
    /// Returns whether `dir` holds a database, including one whose replacement was interrupted by a crash.
    pub fn exists(dir: &Path) -> bool {
        dir.exists() || replacement::replaced_path(dir).exists()
    }

    /// Opens or creates the database in `dir`, and reads all of it to verify it against its summary. `name`
    /// is its purpose ("raft", "gossip"). It is stored in the database, so that directories cannot be mixed
    /// up. Blocks on disk I/O.
    ///
    /// After [`DbError::Damaged`], the directory must be removed and rebuilt.
    pub fn open(dir: &Path, name: &str) -> Result<Db, DbError> {
        prepare(dir, name)?;
        let DbScan { sled, summary, counters: count, bytes } = DbScan::run(dir, name, None)?;
        let summary = summary.ok_or_else(|| DbError::damaged(dir, "its summary is missing"))?;
        if count.ungrouped != summary.total {
            let (recorded_entries, actual) = (summary.total.entries, count.ungrouped.entries);
            let detail = format!(
                "contents do not match the summary ({recorded_entries} entries written, {actual} found)"
            );
            return Err(DbError::damaged(dir, detail));
        }
        Ok(Db::new(dir, sled, DbMetadata { summary, counters: None, bytes: bytes as i64 }))
    }

    /// Like [`Db::open`], but reports damage per group. If sled cannot read its file, the intact rows are
    /// copied out before sled can modify it, and the damaged database is kept next to the new one. Compacts
    /// the file if its garbage exceeds `WASTE_FACTOR` and `WASTE_BYTES`.
    ///
    /// Fails, leaving the database unchanged, on a disk error or if there is no space to copy the intact
    /// rows.
    pub fn open_with_recovery(
        dir: &Path,
        name: &str,
        recovery: &RecoveryOptions<'_>,
    ) -> Result<RecoveredDb, DbError> {
        let staging_dir = prepare(dir, name)?;
        let grouping = RowGrouping::new(recovery.table, recovery.group_bytes);
        if is_damaged(dir, name, recovery)? {
            rebuild_from_intact_rows(dir, &staging_dir, recovery)?;
        }
        let mut scan = match DbScan::run(dir, name, Some(&grouping)) {
            Ok(scan) if scan.summary.is_some() => scan,
            Err(error) if !error.is_damaged() => return Err(error),
            _ => {
                rebuild_from_intact_rows(dir, &staging_dir, recovery)?;
                DbScan::run(dir, name, Some(&grouping))?
            }
        };
        if should_compact(dir, scan.bytes, recovery.space)? {
            scan.sled = replacement::compact(dir, &staging_dir, &scan.sled)?;
        }
        scan.finish_recovery(dir, name, recovery, grouping)
    }

    /// Replaces the database with a compacted copy if it is small and mostly garbage. Writers block
    /// meanwhile. Blocks on disk I/O. Leaves the database unchanged on error.
    pub fn compact_if_needed(&self, space: &DiskSpace) -> Result<(), DbError> {
        let dir = &self.inner.dir;
        let metadata = self.inner.lock();
        let bytes = u64::try_from(metadata.bytes).unwrap_or(0);
        if bytes <= ONLINE_COMPACTION_BYTES_MAX && should_compact(dir, bytes, space)? {
            let new_db = replacement::compact(dir, &prepare_staging_dir(dir)?, &self.inner.sled())?;
            *self.inner.sled.write() = new_db;
        }
        Ok(())
    }

    /// Removes the damaged databases that [`Db::open_with_recovery`] has kept. Call it once all data is
    /// recovered. Blocks on disk I/O.
    pub fn remove_damaged_copies(&self) -> Result<(), DbError> {
        replacement::remove_damaged(&self.inner.dir)
    }

    fn new(dir: &Path, sled: SledHandle, metadata: DbMetadata) -> Db {
        let (dir, sled, metadata) = (dir.to_path_buf(), RwLock::new(sled), Mutex::new(metadata));
        Db { inner: Arc::new(DbInner { dir, sled, metadata }) }
    }
}

/// Creates the database if it does not exist, and removes unfinished files in and next to it. Returns the
/// staging directory for copies.
fn prepare(dir: &Path, name: &str) -> Result<std::path::PathBuf, DbError> {
    let staging_dir = prepare_staging_dir(dir)?;
    if !dir.exists() {
        create(dir, &staging_dir, name)?;
    }
    for entry in fs::read_dir(dir).map_err(DbError::io("list", dir))? {
        let path = entry.map_err(DbError::io("list", dir))?.path();
        if path.to_string_lossy().ends_with(UNFINISHED_SUFFIX) {
            fs::remove_file(&path).map_err(DbError::io("clear", dir))?;
        }
    }
    segments::migrate(dir, &staging_dir)?;
    Ok(staging_dir)
}

/// Creates an empty database in `staging_dir` and moves it into place. A database without a summary is
/// therefore damaged, not new.
fn create(dir: &Path, staging_dir: &Path, name: &str) -> Result<(), DbError> {
    let sled = open(staging_dir, "create", SEGMENT_BYTES)?;
    Db::new(staging_dir, sled, DbMetadata { summary: DbSummary::new(name), counters: None, bytes: 0 })
        .checkpoint()?;
    fs::rename(staging_dir, dir).map_err(DbError::io("create", dir))?;
    sync_parent(dir)
}

/// Opens sled's data file, creating an empty one if it is missing.
fn open_file(dir: &Path) -> Result<File, DbError> {
    let mut options = File::options();
    let open_result = options.read(true).write(true).create(true).truncate(false).open(dir.join(SLED_FILE));
    open_result.map_err(DbError::io("open", dir))
}

/// Returns whether sled's log is damaged before the required checkpoint. Anything after that checkpoint may
/// have been torn by a crash.
fn is_damaged(dir: &Path, name: &str, recovery: &RecoveryOptions<'_>) -> Result<bool, DbError> {
    let file = open_file(dir)?;
    let scan = scan_log(&file, SEGMENT_BYTES).map_err(DbError::io("read", dir))?;
    let Some(damage) = scan.damage else { return Ok(scan.segments.is_empty()) };
    let earlier_summary =
        summary_before(&file, SEGMENT_BYTES, &scan, damage).map_err(DbError::io("read", dir))?;
    let earlier_summary = earlier_summary.and_then(|bytes| DbSummary::decode(dir, name, &bytes).ok());
    Ok(earlier_summary.is_none_or(|summary| summary.checkpoints < recovery.checkpoints))
}

/// Replaces a damaged database with a new one that holds all intact rows.
fn rebuild_from_intact_rows(
    dir: &Path,
    staging_dir: &Path,
    recovery: &RecoveryOptions<'_>,
) -> Result<(), DbError> {
    let file = open_file(dir)?;
    let scan = scan_log(&file, SEGMENT_BYTES).map_err(DbError::io("read", dir))?;
    let rescue = DbRescue::find_leaves(file, SEGMENT_BYTES, &scan).map_err(DbError::io("read", dir))?;
    let bytes = rescue.bytes;
    tracing::error!(target: LOG_TARGET, dir = %dir.display(), bytes, "database is damaged; copying the intact rows");
    if !recovery.space.leaves_wal_reserve(COPY_FACTOR * rescue.bytes + COPY_BYTES) {
        return Err(DbError::NoSpace { dir: dir.to_path_buf() });
    }
    let new_db = replace(dir, staging_dir, OldDbAction::Keep, |new_db| {
        let lost = rescue.for_each_row(dir, |key, stored_value| insert(dir, new_db, key, stored_value))?;
        tracing::error!(target: LOG_TARGET, dir = %dir.display(), lost, "skipped rows that failed verification");
        Ok(())
    });
    new_db.map(drop)
}

/// Returns whether the file is mostly garbage, given `bytes` of rows, and there is space for a compacted
/// copy.
fn should_compact(dir: &Path, bytes: u64, space: &DiskSpace) -> Result<bool, DbError> {
    let file = dir.join(SLED_FILE).metadata().map_err(DbError::io("stat", dir))?.len();
    let waste = if space.is_full() { WASTE_FULL_BYTES } else { WASTE_BYTES };
    Ok(file > WASTE_FACTOR * bytes + waste
        && space.leaves_minimum_wal_space(COPY_FACTOR * bytes + COPY_BYTES))
}

/// The result of reading a whole database.
struct DbScan {
    sled: SledHandle,
    summary: Option<DbSummary>,
    counters: ScanCounters,
    /// The total size of the rows.
    bytes: u64,
}

impl DbScan {
    /// Reads every row. Without a grouping, a checksum mismatch is an error.
    fn run(dir: &Path, name: &str, grouping: Option<&RowGrouping>) -> Result<DbScan, DbError> {
        let sled = open_when_unlocked(dir, SEGMENT_BYTES)?;
        let (mut summary, mut count, mut bytes) = (None, ScanCounters::default(), 0);
        let mut rows = sled.iter();
        while let Some((key, stored_value)) = run_sled(dir, "read", || rows.next().transpose())? {
            bytes += (key.len() + stored_value.len()) as u64;
            if key == SUMMARY_KEY {
                summary = match DbSummary::decode(dir, name, &stored_value) {
                    Err(error) if error.is_damaged() && grouping.is_some() => None,
                    result => Some(result?),
                };
                continue;
            }
            let group = grouping.and_then(|grouping| grouping.row_group(&key));
            let Some(group) = group else {
                count.ungrouped.add(verify_crc(dir, &key, &stored_value)?);
                let counters_group = grouping.and_then(|grouping| grouping.counters_group(&key));
                let row_counters = counters_group
                    .and_then(|group| Some((group, RowCounters::decode(&stored_value[CRC_BYTES..])?)));
                count.stored_counters.extend(row_counters);
                continue;
            };
            let crc = stored_value.first_chunk().map_or(0, |crc| u32::from_le_bytes(*crc));
            count.groups.entry(group.to_vec()).or_default().add(crc);
            if !is_intact(&key, &stored_value) {
                count.corrupt.insert(group.to_vec());
            }
        }
        Ok(DbScan { sled, summary, counters: count, bytes })
    }

    /// Persists which groups are damaged, so that they stay marked until they are repaired, and creates
    /// missing group counters.
    fn finish_recovery(
        self,
        dir: &Path,
        name: &str,
        recovery: &RecoveryOptions<'_>,
        grouping: RowGrouping,
    ) -> Result<RecoveredDb, DbError> {
        let DbScan { sled, summary, counters: count, bytes } = self;
        let damaged_groups = count.damaged(summary.as_ref().map(|summary| summary.total));
        let mut summary = summary.unwrap_or_else(|| DbSummary {
            checkpoints: recovery.checkpoints.max(1),
            ..DbSummary::new(name)
        });
        let (mut batch, mut has_changed) = (sled::Batch::default(), false);
        let (mut ungrouped_counters, mut group_counters) = (count.ungrouped, count.stored_counters.clone());
        let groups = count.groups.keys().chain(count.stored_counters.keys());
        for group in groups.collect::<std::collections::BTreeSet<_>>() {
            let actual = count.groups.get(group).copied().unwrap_or_default();
            let stored_counters = count.stored_counters.get(group).copied();
            let row_counters = match stored_counters.filter(|stored_counters| *stored_counters != actual) {
                _ if !damaged_groups.contains(group) => actual,
                Some(stored_counters) => stored_counters,
                // One row more than exists, so that the group never counts as complete.
                None => actual.plus(RowCounters { entries: 1, sum: 0 }),
            };
            if stored_counters == Some(row_counters) {
                continue;
            }
            has_changed = true;
            let key = RowGrouping::counters_key(group);
            if let Some(stored_counters) = stored_counters {
                ungrouped_counters.remove(crc(&key, &stored_counters.encode()));
            }
            if row_counters == RowCounters::default() {
                group_counters.remove(group);
                batch.remove(key);
            } else {
                let crc = crc(&key, &row_counters.encode());
                ungrouped_counters.add(crc);
                group_counters.insert(group.clone(), row_counters);
                batch.insert(key, [&crc.to_le_bytes()[..], &row_counters.encode()].concat());
            }
        }
        let total =
            group_counters.values().fold(ungrouped_counters, |sum, row_counters| sum.plus(*row_counters));
        if has_changed || summary.total != total {
            summary.total = total;
            batch.insert(SUMMARY_KEY, summary.encode());
            run_sled(dir, "write", || sled.apply_batch(batch))?;
        }
        let groups = damaged_groups.iter().map(|group| Bytes::copy_from_slice(group)).collect();
        let counters =
            Some(GroupCounters { grouping, stored_counters: group_counters, damaged: damaged_groups });
        let metadata = DbMetadata { summary, counters, bytes: bytes as i64 };
        Ok(RecoveredDb { db: Db::new(dir, sled, metadata), damaged: groups })
    }
}
