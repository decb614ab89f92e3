//! The pure core of Shardloom: shard ownership, and how it changes.
//!
//! This crate must never depend on clocks, sockets, disks, tasks or randomness. All of these are passed in as
//! arguments.
//!
//! In reading order:
//! - [`ids`]: node, shard and log identifiers.
//! - [`key`]: maps a key to its shard.
//! - [`map`]: maps a shard to its owner, replicas and epoch.
//! - [`pools`]: divides the map into named ranges. [`shard_table`] holds a value for each shard.
//! - [`change`]: the changes in a proposal.
//! - [`map_codec`]: the encoding of maps and changes.
//! - [`canary`]: chooses the shards that run a new version first.
//! - [`plan`]: computes the desired changes from the members and weights.
//! - [`tolerance`]: which failures the cluster survives.
//! - [`route`]: routes a request from a node's local knowledge.
//! - [`protocol`]: map changes and log replication, as step functions.
//! - [`bootstrap`]: how machines agree on their first cluster.
//! - [`requests`]: which requests a shard has executed.
//! - [`tasks`]: which task runs a workload's calls on a shard.
//! - [`instances`]: where an instance may be reused, given the state it has seen.
//! - [`timers`]: when timers run, according to [`cluster_time`].
//! - [`messages`]: the message names that provide exactly-once delivery.

pub mod bootstrap;
pub mod canary;
pub mod change;
pub mod cluster_time;
pub mod ids;
pub mod instances;
pub mod key;
pub mod map;
pub mod map_codec;
pub mod messages;
pub mod plan;
pub mod pools;
pub mod protocol;
pub mod requests;
pub mod route;
pub mod shard_table;
pub mod tasks;
pub mod timers;
pub mod tolerance;
