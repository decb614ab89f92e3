//! Write-ahead log errors, and whether they are fatal to the process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::{FORMAT_VERSION, HeaderError};
use super::record::LogId;
use crate::exit::{EXIT_DAMAGED, EXIT_DISK_FAILED, EXIT_DISK_FULL, EXIT_NEWER_BUILD, io_exit_code};

/// An error from opening, writing or reading the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// A checksum, sequence number or structure is invalid before the tail of the log. Nothing was changed.
    #[error("{} is damaged at byte {offset}: {detail}", file.display())]
    Damaged {
        file: PathBuf,
        /// The file offset at which the damaged unit starts.
        offset: u64,
        /// A description of the damage.
        detail: String,
    },
    /// The file was written by a newer Shardloom. Nothing was changed.
    #[error(
        "{} has format version {found}, but this build supports versions up to {known}: upgrade Shardloom",
        file.display()
    )]
    NewerVersion {
        file: PathBuf,
        found: u32,
        /// The newest version that this build can read.
        known: u32,
    },
    /// The disk is full, and entries are rejected until there is space. Fatal if the log's own reserve is
    /// also exhausted.
    #[error("the disk that contains {} is full", dir.display())]
    DiskFull {
        /// The directory of the log.
        dir: PathBuf,
        /// Whether the error stopped the log.
        fatal: bool,
    },
    /// A write or fdatasync failed. The contents of the disk are unknown, so the log accepts nothing more.
    #[error("{step} {} failed: the disk is unreliable", file.display())]
    Failed {
        /// The failed operation, as a verb.
        step: &'static str,
        file: PathBuf,
        source: Arc<io::Error>,
    },
    /// A file operation outside the write path failed.
    #[error("cannot {step} {}", path.display())]
    Io {
        /// The failed operation, as a verb.
        step: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// The queue is full ([`super::Wal::try_submit`] only).
    #[error("the write-ahead log queue is full")]
    QueueFull,
    /// The submission is larger than the log accepts at once.
    #[error("a write of {bytes} bytes is over the write-ahead log's limit of {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// An entry does not follow the last entry of its log. The whole submission was rejected.
    #[error("out-of-order entry in log {log}: expected index {expected}, got {index}")]
    OutOfOrder { log: LogId, index: u64, expected: u64 },
    /// A truncation reaches into the purged part of a log. The whole submission was rejected.
    #[error("log {log} starts at {first} and cannot be truncated at {from}")]
    TruncateBelowFirst {
        log: LogId,
        /// The requested truncation index.
        from: u64,
        /// The first index of the log.
        first: u64,
    },
    /// Slots from [`super::FIRST_RESERVED_SLOT`] up are reserved for the log itself.
    #[error("register slot {slot:#x} is reserved")]
    ReservedSlot { slot: u64 },
    /// The options contradict each other.
    #[error("invalid write-ahead log options: {0}")]
    Options(&'static str),
    /// The log was closed.
    #[error("the write-ahead log is closed")]
    Closed,
}

impl WalError {
    /// Returns an error mapper for the write path, which distinguishes a full disk from other failures.
    pub(crate) fn failed(step: &'static str, file: &Path) -> impl Fn(io::Error) -> WalError {
        let file = file.to_path_buf();
        move |source| match (source.kind(), file.parent()) {
            (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, Some(dir)) => {
                WalError::DiskFull { dir: dir.to_path_buf(), fatal: true }
            }
            _ => WalError::Failed { step, file: file.clone(), source: Arc::new(source) },
        }
    }

    pub(crate) fn io(step: &'static str, path: &Path) -> impl Fn(io::Error) -> WalError {
        let path = path.to_path_buf();
        move |source| WalError::Io { step, path: path.clone(), source: Arc::new(source) }
    }

    pub(crate) fn header(file: &Path, error: HeaderError) -> WalError {
        let file = file.to_path_buf();
        match error {
            HeaderError::Newer(found) => WalError::NewerVersion { file, found, known: FORMAT_VERSION },
            HeaderError::Damaged { offset, detail } => {
                WalError::Damaged { file, offset, detail: detail.to_owned() }
            }
        }
    }

    /// Returns whether the log is now unusable. If so, the process must exit with [`WalError::exit_code`].
    pub fn is_fatal(&self) -> bool {
        match self {
            WalError::Failed { .. } | WalError::Damaged { .. } | WalError::NewerVersion { .. } => true,
            WalError::DiskFull { fatal, .. } => *fatal,
            _ => false,
        }
    }

    /// Returns whether the same submission may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, WalError::QueueFull | WalError::DiskFull { fatal: false, .. })
    }

    /// Returns whether the disk is full. This is reported to the caller.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, WalError::DiskFull { .. })
    }

    /// Returns the process exit code to use if this error is fatal.
    pub fn exit_code(&self) -> u8 {
        match self {
            WalError::DiskFull { .. } => EXIT_DISK_FULL,
            WalError::Damaged { .. } => EXIT_DAMAGED,
            WalError::NewerVersion { .. } => EXIT_NEWER_BUILD,
            WalError::Io { source, .. } => io_exit_code(source),
            _ => EXIT_DISK_FAILED,
        }
    }
}
