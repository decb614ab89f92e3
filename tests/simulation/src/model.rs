//! A model checker that explores every schedule of one shard in small configurations, by breadth-first search
//! over the production per-shard cores.
//!
//! A model consists of:
//! - a linearizable control log, which each node applies in order after an arbitrary delay;
//! - a stateless leader, which decides from the messages that exist, so leader changes are covered;
//! - a network that is a set from which messages are never removed. A lost message is never delivered, and a
//!   duplicated or reordered one is delivered again at any time;
//! - nodes whose disks retain any prefix of the unsynced writes after a crash.
//!
//! Leases are an oracle. A takeover commits once the old owner has sealed or its lease has expired. A node
//! regains its lease once it has applied the newest proposal.
//!
//! Invariants checked in each state:
//! - (a) A node that serves in an epoch has every write acknowledged in that epoch or earlier, at its
//!   position. No position is acknowledged or applied with two different values.
//! - (b) Only one node acknowledges writes in an epoch, and none does so after an acknowledgement in a newer
//!   epoch.
//! - (c) A node that may answer a read has every acknowledged write.
//!
//! [`crate::cluster`] covers the rest: real leases, disk loss, multiple shards and liveness.

mod canonical;
mod configs;
mod disk;
mod invariants;
mod message;
mod node;
mod search;
mod state;
mod system;
mod transitions;
mod visited;

pub use configs::{ModelConfig, SyncMode, configs};
pub use search::{SearchResult, search, search_after, walk};
