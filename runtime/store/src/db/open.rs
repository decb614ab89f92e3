//! Opens or creates a database, and verifies it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::engine::{SEGMENT_BYTES, SledHandle, open, open_when_unlocked};
use super::error::DbError;
use super::replacement::{self, prepare_staging_dir, sync_parent};
use super::segments;
use super::spare_copy::SpareCopy;
use super::summary::{DbSummary, RowCounters, SUMMARY_KEY};
use super::{Db, DbInner, run_sled, verify_crc};
use crate::sectors;

/// The file suffix of an unfinished sled snapshot, which sled would mistake for its newest one.
const UNFINISHED_SUFFIX: &str = ".generating";

impl Db {
    /// Returns whether `dir` holds a database, including one whose replacement was interrupted by a crash.
    pub fn exists(dir: &Path) -> bool {
        dir.exists() || replacement::replaced_path(dir).exists()
    }

    /// Opens or creates the database in `dir`, and reads all of it to verify it against its summary. `name`
    /// is its purpose ("raft", "gossip"). It is stored in the database, so that directories cannot be mixed
    /// up. Blocks on disk I/O.
    ///
    /// Damage is repaired from the second copy. [`DbError::Damaged`] means that this is damaged too.
    pub fn open(dir: &Path, name: &str) -> Result<Db, DbError> {
        let result = Db::open_and_verify(dir, name).map_err(|error| match error {
            // sled reports failed reads and failed writes alike.
            DbError::Io { .. } if has_unreadable_sector(dir) => {
                DbError::damaged(dir, "a sector is unreadable")
            }
            error => error,
        });
        let copy = SpareCopy::read(dir);
        let is_newer = |copy: &SpareCopy| {
            result.as_ref().map_or_else(DbError::is_damaged, |db| db.checkpoints() < copy.checkpoints)
        };
        let db = match copy {
            Some(copy) if is_newer(&copy) => {
                drop(result);
                tracing::error!(dir = %dir.display(), "a database is damaged; rebuilding it from its second copy");
                copy.restore(dir)?;
                Db::open_and_verify(dir, name)?
            }
            Some(copy) if result.as_ref().is_ok_and(|db| db.checkpoints() == copy.checkpoints) => {
                return result;
            }
            _ => result?,
        };
        SpareCopy::of(dir, &db.inner.sled, db.checkpoints())?.write(dir)?;
        Ok(db)
    }

    fn open_and_verify(dir: &Path, name: &str) -> Result<Db, DbError> {
        prepare(dir, name)?;
        let sled = open_when_unlocked(dir, SEGMENT_BYTES)?;
        let (mut summary, mut actual, mut rows) = (None, RowCounters::default(), sled.iter());
        while let Some((key, stored_value)) = run_sled(dir, "read", || rows.next().transpose())? {
            if key == SUMMARY_KEY {
                summary = Some(DbSummary::decode(dir, name, &stored_value)?);
            } else {
                actual.add(verify_crc(dir, &key, &stored_value)?);
            }
        }
        let summary = summary.ok_or_else(|| DbError::damaged(dir, "its summary is missing"))?;
        if actual != summary.total {
            let (written, found) = (summary.total.entries, actual.entries);
            let detail =
                format!("contents do not match the summary ({written} entries written, {found} found)");
            return Err(DbError::damaged(dir, detail));
        }
        Ok(Db::new(dir, sled, summary))
    }

    fn new(dir: &Path, sled: SledHandle, summary: DbSummary) -> Db {
        Db { inner: Arc::new(DbInner { dir: dir.to_path_buf(), sled, summary: Mutex::new(summary) }) }
    }
}

/// Creates the database if it does not exist, and removes unfinished files in and next to it. Returns the
/// staging directory for copies.
pub(super) fn prepare(dir: &Path, name: &str) -> Result<PathBuf, DbError> {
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
    Db::new(staging_dir, sled, DbSummary::new(name)).checkpoint()?;
    fs::rename(staging_dir, dir).map_err(DbError::io("create", dir))?;
    sync_parent(dir)
}

fn has_unreadable_sector(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .any(|entry| sectors::read_path(&entry.path()).is_ok_and(|contents| !contents.unreadable.is_empty()))
}
