//! The Shardloom node: the HTTP server, the admin API and the background tasks.
//!
//! Paths that start with `shardloom::` refer to the library of `shardloom-dispatch`.
//!
//! Each module may use only the modules below it in this table. `tests/tidy` parses the table and enforces
//! the order.
//!
//! | part | purpose |
//! |---|---|
//! | [`node`] | startup, shutdown, background tasks and peer request handling |
//! | [`routes`] | the handler of each endpoint |
//! | [`admin`] | the admin API: deploys, versions, backups, repairs, weighers, secrets |
//! | [`ingress`] | HTTP: connections, workload calls, the dashboard |
//! | [`objects`] | drives `shardloom-objects` between calls: timers, messages, feeds |
//! | [`server`] | the [`NodeServer`](server::NodeServer): state shared by the modules above |

// `println!` and `eprintln!` panic on a closed pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod admin;
pub mod ingress;
pub mod node;
pub mod objects;
pub mod routes;
pub mod server;
