//! HTTP ingress for clients and operators.
//!
//! 1. A [`connection`] is accepted. Until the node has joined its cluster, `startup` responds.
//! 2. Each request passes through the [`middleware`]: the access log, `hosts`, `cross_origin` and [`auth`].
//! 3. [`routes`](crate::routes) selects the handler from a [`table`] that puts an authorization guard in
//!    front of each one.
//!
//! [`calls`] serves the clients of workloads: calls, messages, wasi:http, feeds and WebSockets.
//! [`admin_request`] parses requests for [`admin`](crate::admin), and `dashboard` serves the dashboard.

pub mod admin_request;
pub mod auth;
pub mod calls;
pub mod connection;
pub(crate) mod connection_limits;
mod cross_origin;
pub(crate) mod dashboard;
mod forwarded;
mod hosts;
pub mod middleware;
mod paths;
pub(crate) mod startup;
pub mod table;
pub(crate) mod undeployed_host;
