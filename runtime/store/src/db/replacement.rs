//! Replaces a database with a copy, which is built next to it and swapped in atomically. Files left by a
//! crash are harmless, and are removed at the next start.
//!
//! File systems without `RENAME_EXCHANGE` (NFS, older ZFS) need three renames instead. The next start undoes
//! or completes an interrupted swap:
//!
//! ```text
//! NAME -> NAME.replaced      a crash after this step is undone
//! NAME.new -> NAME           a crash after this step is completed
//! NAME.replaced -> NAME.new
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::engine::{SEGMENT_BYTES, SledHandle, open, write};
use super::error::DbError;
use super::{run_sled, sync};
use crate::data_dir::{damaged_path, sync_dir};

/// The name of the marker file in a database that must be kept after it has been replaced.
const KEEP_MARKER: &str = "kept";

/// The action to take on a database after it has been replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OldDbAction {
    /// The copy has all of its data.
    Remove,
    /// Move it aside, because part of it could not be read.
    Keep,
}

/// Returns the directory in which to build a copy of the database. Cleans up after an earlier attempt.
pub(super) fn prepare_staging_dir(dir: &Path) -> Result<PathBuf, DbError> {
    let (staging_dir, replaced_dir) = (sibling(dir, ".new"), replaced_path(dir));
    if replaced_dir.exists() && !dir.exists() {
        rename(dir, &replaced_dir, dir)?;
    }
    for leftover in [&staging_dir, &replaced_dir] {
        if leftover.exists() {
            clear_staging_dir(dir, leftover)?;
        }
    }
    Ok(staging_dir)
}

/// Returns the temporary path of a database during a swap without `RENAME_EXCHANGE`.
pub(super) fn replaced_path(dir: &Path) -> PathBuf {
    sibling(dir, ".replaced")
}

pub(super) fn sibling(dir: &Path, suffix: &str) -> PathBuf {
    let mut path = dir.as_os_str().to_owned();
    path.push(suffix);
    PathBuf::from(path)
}

/// Swaps a database and its copy.
fn swap(dir: &Path, staging_dir: &Path) -> Result<(), DbError> {
    match renameat_with(CWD, staging_dir, CWD, dir, RenameFlags::EXCHANGE) {
        Ok(()) => sync_parent(dir),
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
            swap_steps(dir, staging_dir).iter().try_for_each(|(from, to)| rename(dir, from, to))
        }
        Err(error) => Err(DbError::io("replace", dir)(error.into())),
    }
}

/// Returns the renames that swap two directories, as (source, target) pairs.
fn swap_steps(dir: &Path, staging_dir: &Path) -> [(PathBuf, PathBuf); 3] {
    [
        (dir.into(), replaced_path(dir)),
        (staging_dir.into(), dir.into()),
        (replaced_path(dir), staging_dir.into()),
    ]
}

/// Renames durably, so that a power cut cannot reorder the steps of a swap.
fn rename(dir: &Path, from: &Path, to: &Path) -> Result<(), DbError> {
    fs::rename(from, to).map_err(DbError::io("replace", dir))?;
    sync_parent(dir)
}

/// Removes the staging directory, which holds an unfinished copy or a replaced database. A damaged database
/// is moved aside instead.
fn clear_staging_dir(dir: &Path, staging_dir: &Path) -> Result<(), DbError> {
    if !staging_dir.join(KEEP_MARKER).exists() {
        return fs::remove_dir_all(staging_dir).map_err(DbError::io("remove the temporary copy of", dir));
    }
    let aside = damaged_path(dir);
    fs::rename(staging_dir, &aside).map_err(DbError::io("rename the damaged copy of", dir))?;
    tracing::warn!(put_aside = %aside.display(), "keeping the damaged database until all data is recovered");
    sync_parent(dir)
}

/// Removes the damaged databases that were moved aside from `dir`. Blocks on disk I/O.
pub(super) fn remove_damaged(dir: &Path) -> Result<(), DbError> {
    let (Some(parent), Some(name)) = (dir.parent(), dir.file_name()) else { return Ok(()) };
    let prefix = format!("{}.damaged-", name.to_string_lossy());
    for entry in fs::read_dir(parent).map_err(DbError::io("list the parent directory of", dir))? {
        let entry = entry.map_err(DbError::io("list the parent directory of", dir))?;
        let is_ours = entry.file_name().to_string_lossy().starts_with(&prefix);
        if is_ours && entry.path().join(KEEP_MARKER).exists() {
            tracing::info!(dir = %entry.path().display(),
                "all data is recovered; removing the damaged database"
            );
            fs::remove_dir_all(entry.path()).map_err(DbError::io("remove the damaged copy of", dir))?;
        }
    }
    Ok(())
}

/// Fills a new database in `staging_dir`, makes it durable, swaps it with the old one, and returns it open.
/// If the old database is open, its files are unlinked. Leaves the database unchanged on error.
pub(super) fn replace(
    dir: &Path,
    staging_dir: &Path,
    old_db_action: OldDbAction,
    fill: impl FnOnce(&sled::Db) -> Result<(), DbError>,
) -> Result<SledHandle, DbError> {
    if staging_dir.exists() {
        clear_staging_dir(dir, staging_dir)?;
    }
    let new_db = open(staging_dir, "copy", SEGMENT_BYTES).map_err(|error| error.into_copy_error(dir))?;
    if let Err(error) = fill(&new_db).and_then(|()| sync(staging_dir, &new_db)) {
        drop(new_db);
        // Any leftovers are removed at the next start.
        let _ = fs::remove_dir_all(staging_dir);
        return Err(error.into_copy_error(dir));
    }
    mark(dir, old_db_action).map_err(DbError::io("mark", dir))?;
    swap(dir, staging_dir)?;
    // NFS cannot remove a directory while a file in it is open. The next copy or start removes it.
    if let Err(error) = clear_staging_dir(dir, staging_dir) {
        tracing::warn!(?error, "cannot remove the replaced database yet");
    }
    Ok(new_db)
}

/// Copies every row.
pub(super) fn copy_rows(dir: &Path, old_db: &sled::Db, new_db: &sled::Db) -> Result<(), DbError> {
    let mut rows = old_db.iter();
    while let Some((key, value)) = run_sled(dir, "read", || rows.next().transpose())? {
        insert(dir, new_db, &key, &value)?;
    }
    Ok(())
}

/// Adds a row to a copy.
pub(super) fn insert(dir: &Path, new_db: &sled::Db, key: &[u8], value: &[u8]) -> Result<(), DbError> {
    write(dir, "copy", new_db, key.len() + value.len(), || new_db.insert(key, value)).map(drop)
}

/// Marks a database to be kept or removed.
fn mark(dir: &Path, old_db_action: OldDbAction) -> io::Result<()> {
    let mark = dir.join(KEEP_MARKER);
    match old_db_action {
        OldDbAction::Keep => File::create(mark)?.sync_all()?,
        OldDbAction::Remove if mark.exists() => fs::remove_file(mark)?,
        OldDbAction::Remove => {}
    }
    sync_dir(dir)
}

/// Makes the database's directory entry durable.
pub(super) fn sync_parent(dir: &Path) -> Result<(), DbError> {
    sync_dir(dir.parent().unwrap_or(Path::new("."))).map_err(DbError::io("sync the parent of", dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Db;

    fn create(dir: &Path, value: &[u8]) {
        let db = Db::open(dir, "state").unwrap();
        db.table("rows").unwrap().put(b"key", value).unwrap();
        db.checkpoint().unwrap();
    }

    #[test]
    fn rename_swap_survives_crashes() {
        for (steps, expected) in [(0, "old"), (1, "old"), (2, "new"), (3, "new")] {
            let parent = tempfile::tempdir().unwrap();
            let dir = parent.path().join("state.db");
            let staging_dir = sibling(&dir, ".new");
            create(&dir, b"old");
            create(&staging_dir, b"new");
            for (from, to) in &swap_steps(&dir, &staging_dir)[..steps] {
                rename(&dir, from, to).unwrap();
            }
            assert!(Db::exists(&dir));
            let table = Db::open(&dir, "state").unwrap().table("rows").unwrap();
            assert_eq!(table.get(b"key").unwrap().unwrap(), expected, "after {steps} steps");
            assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1, "after {steps} steps");
        }
    }
}
