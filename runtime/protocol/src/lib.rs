//! The formats that nodes exchange and store in the control log. This crate knows nothing about sockets,
//! files, clocks or guests.
//!
//! In reading order:
//! - [`envelope`]: the header of every message; [`digest`]: component IDs;
//! - [`workload`]: a deploy's specification, with [`key_from`], [`grant`], [`origin`] and [`admission`];
//!   [`placement`]: where its keys are stored; [`access_rules`]: who may reach them; [`gateway`] and
//!   [`durable_objects`]: two kinds of workload; [`environment`]: workload names;
//! - [`call`] with [`trailers`]: a forwarded call; [`operation`]: what it does; [`batch`]: its writes;
//! - [`peer`]: all requests between servers, with [`objects`], [`timers`], [`messages`], [`live`], [`load`],
//!   [`listing`], [`sql`] and [`secret_keys`];
//! - [`shard_file`]: a shard's state in a backup; [`saved`]: the workloads in a backup;
//! - [`layout`]: the pools and shards of a workload's keys; [`reshard`]: the requests that move them;
//! - [`waits`]: why a timer or a message has not run.

pub mod access_rules;
pub mod admission;
pub mod batch;
pub mod call;
pub mod credentials;
pub mod digest;
pub mod durable_objects;
pub mod envelope;
pub mod environment;
pub mod gateway;
pub mod grant;
pub mod history;
pub mod key_from;
pub mod layout;
pub mod listing;
pub mod live;
pub mod load;
pub mod messages;
pub mod migrations;
pub mod objects;
pub mod operation;
pub mod origin;
pub mod peer;
pub mod placement;
pub mod reshard;
pub mod saved;
pub mod secret_keys;
pub mod shard_file;
pub mod sql;
pub mod timers;
pub mod trailers;
mod transfer;
pub mod waits;
pub mod workload;
mod written_spec;
