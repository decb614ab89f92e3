//! Admin API handlers, including [`health`], organized like `shardloom-api`. They parse requests and build
//! responses, while [`operate`](crate::operate) does the work. [`peer_client`] fetches other nodes' parts of
//! a response.
//!
//! To add an endpoint, declare it in `shardloom-api`, handle it here and register it in
//! [`routes`](super::routes).

pub mod access;
pub mod applications;
pub mod audit;
pub mod backup;
pub mod certificates;
pub mod components;
pub mod events;
pub mod fences;
pub mod health;
pub mod history;
pub mod load;
pub mod logs;
pub mod migrations;
pub mod nodes;
pub mod object_location;
pub mod operations;
pub mod peer_client;
pub mod plans;
pub mod pools;
pub mod repair;
pub mod restore;
pub mod secrets;
pub mod settings;
pub mod sql;
pub mod status;
pub mod timers;
pub mod traffic;
pub mod weigher;
pub mod why;
pub mod workflows;
pub mod workloads;
