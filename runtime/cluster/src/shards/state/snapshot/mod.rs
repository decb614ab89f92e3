//! Transfers a shard's whole state from one disk to another, for a replica that needs entries which the log
//! has already dropped.
//!
//! A snapshot is the content of the database. It is identified by the last entry that the database held when
//! the transfer started, and the log continues from there.
//!
//! Flushes continue during the transfer, so that neither the log nor the overlay grows. Entries are plain
//! puts and deletes, so replaying them from the start of the transfer gives the same state, once the log has
//! reached the last flushed entry. Until then the copy is not a valid state of the shard, and is never
//! served. All flushed entries are committed, so they are in every log that a recovery may choose.
//!
//! The receiver writes the snapshot to a separate copy, which replaces the active one atomically.

mod part;
mod receive;
mod send;
mod writer;

pub(crate) use receive::SnapshotReceiver;
pub(crate) use send::{SnapshotRateLimiter, SnapshotRequest, SnapshotSender, SnapshotSource};
