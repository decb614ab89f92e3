//! The Raft group: openraft on top of the write-ahead log and the peer streams.

#![allow(clippy::result_large_err, reason = "openraft's own error types, in its own traits")]

pub(crate) mod acknowledged;
mod additions;
mod applied;
mod config;
mod heartbeats;
pub(crate) mod leadership_requests;
mod log_store;
mod network;
mod snapshots;
mod sole_voter;
mod state_machine;
pub mod voting_right;
pub(crate) mod wire;
mod write_pause;

pub use acknowledged::AckTracker;
pub use applied::{AppliedEvent, AppliedState, SharedAppliedState};
pub(crate) use config::log_id;
pub use config::{Entry, LogId, Membership, RaftMetrics, RaftTiming, StoredMembership, TypeConfig, Vote};
pub use heartbeats::HeartbeatLedger;
pub use log_store::LogStore;
pub(crate) use log_store::salvaged_entry;
#[cfg(test)]
pub(crate) use log_store::{encode_entry, encode_register};
pub(crate) use network::transfer_time;
pub use network::{RaftClientFactory, RaftServer};
pub use snapshots::{SnapshotError, SnapshotStore};
pub use sole_voter::{RaftSummary, StoppedNode};
pub use state_machine::{Raft, StateMachine};
pub use write_pause::WritePause;
