//! The admin API and the work behind it, one module per topic. Where a topic needs more than one file, its
//! `endpoints` module parses the requests and builds the responses.
//!
//! To add an endpoint, declare it in `shardloom-api`, handle it here and register it in
//! [`routes`](crate::routes).
//!
//! | area | topics |
//! |---|---|
//! | workloads | [`workloads`], [`deploy`], [`versions`], [`releases`], [`undeploy`], [`secrets`], [`components`] |
//! | state | [`objects`], [`workflows`], [`state`], [`backup`], [`operations`], [`fence`], [`repair`] |
//! | placement | [`pools`], [`reshard`], [`plans`], [`weigh`], [`load`], [`shard_sizes`], [`why`] |
//! | the cluster | [`nodes`], [`settings`], [`access`], [`certificates`], [`audit`] |
//! | monitoring | [`status`], [`health`], [`traffic`], [`logs`], [`events`] |

pub mod access;
pub mod audit;
pub mod backup;
pub mod certificates;
pub mod components;
pub mod deploy;
pub mod events;
pub mod fence;
pub mod guard;
pub mod health;
pub mod load;
pub mod logs;
mod node_ids;
pub mod nodes;
pub mod objects;
pub mod operations;
pub mod peer_client;
pub mod plans;
pub mod pools;
pub mod releases;
pub mod repair;
pub mod reshard;
pub mod secrets;
pub mod settings;
pub mod shard_sizes;
pub mod state;
pub mod status;
pub mod traffic;
pub mod undeploy;
pub mod versions;
pub mod weigh;
pub mod why;
pub mod workflows;
pub mod workloads;
