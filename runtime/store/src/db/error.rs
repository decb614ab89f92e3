//! Database errors.

use std::io;
use std::path::{Path, PathBuf};

use crate::exit::{EXIT_DAMAGED, EXIT_DISK_FULL, EXIT_NEWER_BUILD, io_exit_code};

/// An error from opening, reading or writing a database.
#[derive(Debug, thiserror::Error)]
pub enum DbError {
    /// The contents differ from what was written. The database must be rebuilt.
    #[error("{} is damaged: {detail}", dir.display())]
    Damaged {
        dir: PathBuf,
        /// A description of the damage.
        detail: String,
    },
    /// Written by a newer Shardloom. Nothing was changed.
    #[error(
        "{} has format version {found}, but this build supports versions up to {known}: upgrade Shardloom",
        dir.display()
    )]
    NewerVersion {
        dir: PathBuf,
        found: u32,
        /// The newest version that this build can read.
        known: u32,
    },
    /// The directory holds a database with a different name.
    #[error("{} contains database {found:?}, expected {expected:?}", dir.display())]
    WrongDatabase { dir: PathBuf, expected: String, found: String },
    /// A file operation failed.
    #[error("cannot {step} {}", dir.display())]
    Io {
        /// The failed operation, as a verb.
        step: &'static str,
        dir: PathBuf,
        source: io::Error,
    },
    /// There is not enough disk space for the write. Nothing was changed, and the write can be retried.
    #[error("not enough disk space for {}", dir.display())]
    NoSpace { dir: PathBuf },
    /// A value is too large. Nothing was changed.
    #[error("a value of {bytes} bytes is over the limit of {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// Rows were written out of order. The transaction is discarded.
    #[error("rows are not in key order")]
    Unsorted,
    /// The name of a table is empty or has control characters.
    #[error("invalid table name {0:?}")]
    TableName(String),
}

impl DbError {
    /// Returns whether the database must be removed and rebuilt.
    pub fn is_damaged(&self) -> bool {
        matches!(self, DbError::Damaged { .. })
    }

    /// Returns whether the disk was too full, in which case a retry may succeed.
    pub fn is_no_space(&self) -> bool {
        matches!(self, DbError::NoSpace { .. })
    }

    /// Returns the process exit code to use if this error is fatal.
    pub fn exit_code(&self) -> u8 {
        match self {
            DbError::Io { source, .. } if is_full(source) => EXIT_DISK_FULL,
            DbError::NoSpace { .. } => EXIT_DISK_FULL,
            DbError::Io { source, .. } => io_exit_code(source),
            DbError::NewerVersion { .. } => EXIT_NEWER_BUILD,
            _ => EXIT_DAMAGED,
        }
    }

    /// Converts an error from copying the database in `dir`. Running out of space for the copy is retryable,
    /// because the original is unharmed.
    pub(crate) fn into_copy_error(self, dir: &Path) -> DbError {
        match self {
            DbError::Io { source, .. } if is_full(&source) => DbError::NoSpace { dir: dir.to_path_buf() },
            error => error,
        }
    }

    pub(crate) fn damaged(dir: &Path, detail: impl Into<String>) -> DbError {
        DbError::Damaged { dir: dir.to_path_buf(), detail: detail.into() }
    }

    pub(crate) fn io(step: &'static str, dir: &Path) -> impl FnOnce(io::Error) -> DbError {
        let dir = dir.to_path_buf();
        move |source| match source.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                DbError::damaged(&dir, source.to_string())
            }
            _ => DbError::Io { step, dir, source },
        }
    }
}

/// Returns whether a file operation failed because the disk is full.
fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        || error.to_string().contains("No space left on device")
}
