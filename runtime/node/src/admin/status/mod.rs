//! Collects data and warnings from all nodes for `shardloom status`.
//!
//! - [`health`] lists problems by severity. [`serving`] reports which shards are served.
//! - [`replication`], [`skew`], [`state_limit`], [`missing_components`], [`damaged_replicas`] and
//!   [`function_alarms`] each detect one kind of problem.
//! - [`move_progress`] fetches the total progress of shard moves.
//! - [`version_stats`] aggregates statistics for each version of a workload.

pub mod damaged_replicas;
pub mod endpoints;
pub mod function_alarms;
pub mod health;
pub mod missing_components;
pub mod move_progress;
pub mod replication;
pub mod serving;
pub mod skew;
pub mod state_limit;
pub mod store_limits;
mod tolerance;
pub mod version_stats;
