//! The node: where agreement, transport, storage and guests meet, and the commands that run one.
//!
//! It must never decide who owns a shard: that is `shardloom-sharding`, run by `shardloom-cluster`.
//!
//! Each part uses only those below it in this table. `tests/tidy` reads the table and checks that.
//!
//! | part | is for |
//! |---|---|
//! | [`commands`] | the program `shardloom`: the commands of `shardloom-cli`, and those that run a node |
//! | [`node`] | a node's start, its end, its background work, and the requests of its peers |
//! | [`front`] | HTTP: connections, routes, calls of workloads, the admin API, the page |
//! | [`operate`] | what operators ask for: deploys, versions, backups, repairs, weighers, secrets |
//! | [`objects`] | driving `shardloom-objects` between calls: timers, messages, feeds, listings |
//! | [`server`] | the [`NodeServer`](server::NodeServer): what the parts above share |
//! | [`calls`] | the way of a call, from the node that took it to the guest on the owner, and back |
//! | [`admission`] | who a caller is by its token, and how many calls a key may have |
//! | [`guests`] | components on this node, and what guests use: secrets, outgoing requests, their log |
//! | [`telemetry`] | metrics and traces |
//! | [`cluster`] | asking the cluster: permits, the state of shards, peers, the control log |
//! | [`problem`] | an error as a node answers it |
//! | [`access`] | the one decision who may do what |
//! | [`view`] | what a node knows of its cluster at one moment |
//! | [`config`] | what a node can be told, and its limits |
//! | [`log`] | a node's own log |

// These macros panic where the reader has left.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
pub mod admission;
pub mod calls;
pub mod cluster;
pub mod commands;
pub mod config;
pub mod front;
pub mod guests;
pub mod log;
pub mod node;
pub mod objects;
pub mod operate;
pub mod problem;
pub mod server;
pub mod telemetry;
pub mod view;
