//! Runs Shardloom's protocol cores under simulated faults and checks their guarantees. It must not depend on
//! the cores' internals.
//!
//! In reading order:
//! - [`rules`]: selects the protocol rule to disable, if any.
//! - [`random`]: derives all randomness from one seed.
//! - [`cluster`]: whole clusters of cores on seeded schedules, with a fake network, disks and control log.
//!   [`cluster::ScriptedCluster`] runs the handover scenarios in `scenarios/`, which read as text.
//! - [`model`]: explores every schedule of one shard in small configurations.
//! - [`tasks`]: the tasks that run calls on one shard.
//! - [`deadlines`]: forwarded calls that are delayed past their deadlines.
//! - [`timers`]: the timers of one shard.
//! - [`messages`]: messages from one shard to two others.
//! - [`expiry`]: a value with a TTL.
//! - [`parts`]: a value that is stored in parts.
//! - [`restores`]: overlapping staged restores of one object.
//! - [`objects`]: the state that a workload's objects share.
//! - [`queries`], [`feeds`], [`sockets`]: queries, feeds and WebSockets on objects.

pub mod cluster;
pub mod deadlines;
pub mod expiry;
pub mod feeds;
pub mod messages;
pub mod model;
pub mod objects;
pub mod parts;
pub mod queries;
pub mod random;
pub mod restores;
pub mod rules;
mod shard_log;
pub mod sockets;
pub mod tasks;
pub mod timers;
