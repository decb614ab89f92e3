//! Errors reading or writing shard state.

use std::path::PathBuf;
use std::time::Duration;

use shardloom_protocol::batch::BatchError;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_store::space::LOG_RESERVE_BYTES;
use shardloom_store::{DataDirError, DbError, EXIT_DAMAGED, EXIT_DISK_FULL, WalError};

use crate::shards::log_entries::ShardLogError;

/// An error reading a shard's state.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The shard is no longer served in this epoch, so the data read may depend on writes that never
    /// committed.
    #[error("this node no longer serves the shard in this epoch")]
    NotServed,
    #[error(transparent)]
    Db(#[from] DbError),
    /// The state of an earlier release cannot be copied into the current format.
    #[error(
        "not enough disk space to migrate {}, which needs about {} MiB of free space; \
         nothing was changed. Free some space and start the node again",
        path.display(), (bytes + bytes / 8 + LOG_RESERVE_BYTES).div_ceil(1 << 20)
    )]
    NoSpaceToMigrate { path: PathBuf, bytes: u64 },
    /// The database is missing.
    #[error("{} is missing, and no other node has a copy of its data: put it back", path.display())]
    Missing { path: PathBuf },
    /// The write-ahead log ends before the state's applied position.
    #[error(
        "this node's write-ahead log is missing entries that were already applied to shard {shard}, and no \
         other node has them; nothing was changed. If parts of the data directory were replaced, put the \
         originals back. Otherwise, restore a backup into a new cluster"
    )]
    LogLost {
        /// A shard whose log is too short.
        shard: ShardId,
    },
    /// A metadata record has a format that this build cannot read.
    #[error("cannot read the {what} of shard {shard}")]
    Unreadable {
        /// The kind of record.
        what: &'static str,
        shard: ShardId,
    },
    #[error(transparent)]
    Log(#[from] ShardLogError),
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A log entry is not a valid batch.
    #[error("cannot apply log entry {position} of shard {shard}")]
    Entry { shard: ShardId, position: Position, source: BatchError },
    /// The log lacks an entry that the state has not applied.
    #[error("the log of shard {shard} is missing entry {position}, which has not been applied to its state")]
    Gap {
        shard: ShardId,
        /// The first missing position.
        position: Position,
    },
    /// The snapshot to install was never received.
    #[error("no snapshot of shard {shard} was received for generation {generation}")]
    NoSnapshot { shard: ShardId, generation: u32 },
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("cannot generate random numbers: {0}")]
    Random(String),
    /// The log and the state disagree on a batch's position.
    #[error("a batch of shard {shard} is at position {found} in the log, but at {expected} in the state")]
    Diverged {
        shard: ShardId,
        /// The position according to the state.
        expected: Position,
        /// The position according to the log.
        found: Position,
    },
}

impl StateError {
    /// Returns whether the operation may be retried, because it failed for lack of space before it started.
    /// I/O errors are never retried, because the disk's contents are then unknown.
    pub fn is_retryable(&self) -> bool {
        matches!(self, StateError::Db(error) if error.is_no_space())
    }

    /// Returns whether a read failed because the copy has lost rows.
    pub fn is_damage(&self) -> bool {
        matches!(self, StateError::Db(error) if error.is_damaged())
    }

    /// Returns the process exit code if this error is fatal.
    pub fn exit_code(&self) -> u8 {
        match self {
            StateError::Wal(error) => error.exit_code(),
            StateError::Db(error) => error.exit_code(),
            StateError::NoSpaceToMigrate { .. } => EXIT_DISK_FULL,
            _ => EXIT_DAMAGED,
        }
    }
}

/// An error writing a batch. The batch had no effect.
#[derive(Debug, thiserror::Error)]
pub enum BatchWriteError {
    /// The shard is no longer served in this epoch.
    #[error("this node no longer serves the shard in this epoch")]
    NotServed,
    /// A concurrent write conflicts with the batch.
    #[error("conflict with a concurrent write")]
    Conflict,
    #[error("{what} of {bytes} bytes is over the limit of {bytes_max}")]
    TooLarge {
        /// The kind of item that is too large.
        what: &'static str,
        bytes: usize,
        bytes_max: usize,
    },
    /// The disk is full or nearly full.
    #[error("this node's disk is full")]
    DiskFull {
        /// How long the disk has been full.
        full_for: Duration,
    },
    /// Too many earlier writes are not in the database yet.
    #[error("the shard owner's database cannot keep up with writes (`limits.unflushed_bytes_max`)")]
    Backlog,
    /// The existing state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}
