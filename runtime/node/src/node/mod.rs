//! One node as a whole: its start, its end, and what it does for nobody's request.
//!
//! - [`boot`] starts the cluster's part on its `control_threads`, then the server; [`discovery`] is `--find`.
//! - [`chores`] runs all background work.
//! - `peer_requests` hands what other nodes ask to the part that answers it.

pub mod boot;
pub mod chores;
pub(crate) mod control_threads;
pub mod discovery;
pub(crate) mod peer_requests;
