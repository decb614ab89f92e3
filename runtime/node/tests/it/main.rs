//! Integration tests that run whole nodes in one process, with real clients, disks, sockets and guests. Each
//! test chooses when to inject faults.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod authorize;
mod callers;
mod calls;
mod canary_settings;
mod client;
mod contract;
mod dashboard;
mod delayed;
mod delivery;
mod deploys;
mod events;
mod expiry;
mod feeds;
mod first_deploy;
mod gateway_keys;
mod guests;
mod handover;
mod history;
mod hosting;
mod http2;
mod idempotency;
mod interrupts;
mod large_values;
mod live;
mod messages;
mod method_metrics;
mod objects;
mod paging;
mod queries;
mod rejections;
mod relays;
mod releases;
mod reshard;
mod residents;
mod restore;
mod room;
mod secrets;
mod settings;
mod shard_functions;
mod shutdown;
mod socket_hooks;
mod sockets;
mod sql_admin;
mod streaming;
mod test_cluster;
mod timers;
mod traces;
mod undeploy;
mod versions;
mod wait;
mod web;
mod weigher;
