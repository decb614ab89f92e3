//! Migrates databases that early builds created with sled's default segment size, which is too small.

use std::fs;
use std::path::Path;

use super::engine::open_when_unlocked;
use super::error::DbError;
use super::replacement::{OldDbAction, copy_rows, replace};

/// sled's default segment size, and the line that records it in a database's configuration.
const SMALL_SEGMENT_BYTES: usize = 512 << 10;
const SMALL_SEGMENT_CONFIG: &[u8] = b"segment_size: 524288\n";
/// The name of sled's configuration file.
const CONFIG_FILE: &str = "conf";

/// Replaces a database that has small segments with a copy that has large ones. The copy is built in
/// `staging_dir`. Blocks on disk I/O. Leaves the database unchanged on error.
pub(super) fn migrate(dir: &Path, staging_dir: &Path) -> Result<(), DbError> {
    if !fs::read(dir.join(CONFIG_FILE)).is_ok_and(|config| config.starts_with(SMALL_SEGMENT_CONFIG)) {
        return Ok(());
    }
    tracing::info!(dir = %dir.display(), "migrating database to larger segments");
    let old_db = open_when_unlocked(dir, SMALL_SEGMENT_BYTES)?;
    replace(dir, staging_dir, OldDbAction::Remove, |new| copy_rows(dir, &old_db, new)).map(drop)
}
