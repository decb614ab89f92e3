//! The node's lifecycle: startup, shutdown and background tasks.
//!
//! - [`boot`] starts the cluster layer on its `control_threads`, then the server. [`discovery`] implements
//!   `--find`.
//! - [`background_tasks`] runs all background tasks.
//! - `peer_requests` dispatches requests from other nodes to their handlers.

pub mod background_tasks;
pub mod boot;
pub(crate) mod control_threads;
pub mod discovery;
pub(crate) mod peer_requests;
