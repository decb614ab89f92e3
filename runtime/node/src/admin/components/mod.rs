//! Maintains a node's stored components.
//!
//! - `preload` fetches and compiles the `required` ones, and [`unused`] removes the others.
//! - `missing` finds the workloads that a node cannot run, and `readiness` keeps shards and clients away from
//!   such a node.

pub mod endpoints;
pub(crate) mod missing;
pub(crate) mod preload;
pub(crate) mod readiness;
pub(crate) mod required;
pub mod unused;
