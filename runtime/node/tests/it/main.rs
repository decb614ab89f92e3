//! The server over real sockets: several nodes' servers in one process, joined by a fabric of the tests, real guests, a real client.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod callers;
mod calls;
mod client;
mod contract;
mod deploys;
mod ending;
mod events;
mod expiring;
mod feeds;
mod guests;
mod handover;
mod hosting;
mod http2;
mod idempotency;
mod large_values;
mod link;
mod live;
mod objects;
mod people;
mod posted;
mod questions;
mod refusals;
mod restoring;
mod secrets;
mod settings;
mod shard_functions;
mod sockets;
mod state;
mod streaming;
mod timers;
mod traces;
mod undeploying;
mod under_way;
mod versions;
mod views;
mod waiting;
mod web;
mod weigher;
mod world;
