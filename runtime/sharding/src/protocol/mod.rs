//! The shard handover and replication protocol, as step functions.
//!
//! In reading order:
//! - [`messages`], [`record`], [`ranges`], [`timing`]: network messages, log records, log ranges and
//!   timeouts.
//! - [`rules`]: safeguards that tests can disable.
//! - [`control`]: the shard assignments that result from the control log.
//! - [`log`], [`quorum`]: the shard log index, quorum sizes, and the choice of the log to recover from.
//! - [`replica`], `follower`, [`owner`], [`shard`], [`effect`]: one shard on one node.
//! - [`voters`], [`earlier_leaders`], [`lease`]: whether a quorum acknowledges the leader, when a quorum last
//!   acknowledged an earlier leader, and leases as tracked by the node and by the leader.
//! - [`node`]: one node's side of the protocol, across all its shards.
//! - [`leader`]: the leader's side.

pub mod control;
pub mod earlier_leaders;
pub mod effect;
mod follower;
pub mod leader;
pub mod lease;
pub mod log;
pub mod messages;
pub mod node;
pub mod owner;
pub mod quorum;
pub mod ranges;
pub mod record;
pub mod replica;
pub mod rules;
pub mod shard;
pub mod timing;
pub mod voters;
