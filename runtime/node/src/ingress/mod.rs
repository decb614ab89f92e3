//! HTTP ingress for clients and operators.
//!
//! 1. A [`connection`] is accepted. Until the node has joined its cluster, `startup` responds.
//! 2. Each request passes through the [`middleware`]: the access log, `hosts`, `cross_origin` and [`auth`].
//! 3. [`routes`] selects the handler from a [`table`] that puts an authorization guard in front of each one.
//!
//! | module | serves |
//! |---|---|
//! | [`calls`] | workload clients: calls, messages, wasi:http, feeds and WebSockets |
//! | [`admin_api`] | health checks, metrics and the admin API, whose requests [`admin_request`] parses |
//! | `dashboard` | the dashboard |

pub mod admin_api;
pub mod admin_request;
pub mod auth;
pub mod calls;
pub mod connection;
mod cross_origin;
mod dashboard;
mod forwarded;
mod hosts;
pub mod middleware;
mod paths;
pub(crate) mod peer_api;
pub mod routes;
mod serve;
pub(crate) mod startup;
pub mod table;
mod undeployed_host;
