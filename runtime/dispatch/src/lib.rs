//! The path of a call, from the node that receives it to the guest on its shard's owner and back.
//!
//! This crate must never decide which node owns a shard. `shardloom-sharding` decides that, driven by
//! `shardloom-cluster`.
//!
//! Each module may use only the modules below it in this table. `tests/tidy` parses the table and enforces
//! the order.
//!
//! | part | purpose |
//! |---|---|
//! | [`calls`] | the call path, from the receiving node to the guest on the owner and back |
//! | [`admission`] | caller authentication and per-key call limits |
//! | [`guests`] | loaded components, and their secrets, outgoing requests and logs |
//! | [`telemetry`] | metrics and traces |
//! | [`cluster`] | the cluster client: permits, shard state, peers, the control log |
//! | [`problem`] | error responses |
//! | [`access`] | authorization |
//! | [`view`] | a snapshot of the cluster, as this node knows it |
//! | [`config`] | node configuration and limits |
//! | [`log`] | the node's own log |

// `println!` and `eprintln!` panic on a closed pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
pub mod admission;
pub mod calls;
pub mod cluster;
pub mod config;
pub mod guests;
pub mod log;
pub mod problem;
pub mod telemetry;
pub mod view;
