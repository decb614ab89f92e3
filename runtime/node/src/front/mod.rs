//! HTTP: how clients and people reach a node.
//!
//! 1. A [`connection`] is accepted. Until the node takes part in its cluster, `early` answers.
//! 2. Each request passes the [`entrance`]: `hosts`, `cross_origin`, its token by [`auth`], `access_log`.
//! 3. [`routes`] names its handler, in a [`table`] that sets a guard before each.
//!
//! | handlers | are for |
//! |---|---|
//! | [`calls`] | clients of workloads: calls, messages, wasi:http, feeds and sockets |
//! | [`admin_api`] | health, metrics and the admin API, whose requests [`asked`] reads |
//! | `page` | the address for people |

mod access_log;
pub mod admin_api;
pub mod asked;
pub mod auth;
pub mod calls;
pub mod connection;
mod cross_origin;
pub(crate) mod early;
pub mod entrance;
mod forwarded;
mod hosts;
mod page;
pub mod routes;
mod serve;
pub mod table;
