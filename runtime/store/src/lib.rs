//! A node's on-disk storage: the write-ahead log, which all durability guarantees depend on, and the shard
//! state and small databases, which can be rebuilt from the log or from peers.
//!
//! This crate treats all data as opaque bytes, and must not know about Raft, the shard map or workloads. Logs
//! are identified by number and tables by name. Registers, which are small durable values in the write-ahead
//! log, are identified by slot.
//!
//! In reading order:
//! - [`exit`]: process exit codes for disk errors;
//! - [`data_dir`]: the data directory, its lock, and durable writes of small files;
//! - [`sectors`]: reads of files with unreadable sectors;
//! - [`wal`]: the write-ahead log;
//! - [`space`]: free disk space;
//! - [`state`]: the storage engine for shard state. No other module uses lsm-tree;
//! - [`db`]: checksummed tables over sled, for control data. No other module uses sled.

#![forbid(unsafe_code)]

pub mod data_dir;
pub mod db;
mod descriptors;
pub mod exit;
pub mod sectors;
pub mod space;
pub mod state;
pub mod wal;

pub use data_dir::{DataDir, DataDirError};
pub use db::{Db, DbError, Table};
pub use exit::{EXIT_DAMAGED, EXIT_DISK_FAILED, EXIT_DISK_FULL, EXIT_NEWER_BUILD};
pub use space::{DiskSpace, LogSpace, SpaceReport, SpaceWatermarks};
pub use wal::{
    LogId, Record, RecoveryReport, Wal, WalError, WalOptions, WalProgress, WalStats, WriteGroup, WriteSeq,
    WriteTicket,
};
