//! The lock on a store's directory. The data directory's lock excludes other processes, but a store that this
//! process has closed can still be finishing a write on a blocking thread.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::db::DbError;

const FILE: &str = "lock";
/// The time allowed for the last write, which is at most one table.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Locks `dir` until the returned file is closed.
pub(super) fn acquire(dir: &Path) -> Result<File, DbError> {
    let file = File::create(dir.join(FILE)).map_err(DbError::io("lock", dir))?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => std::thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(DbError::io("lock", dir)(error.into())),
        }
    }
}
