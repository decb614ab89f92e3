//! Commands that call workloads.

pub(super) mod bench;
pub(super) mod call;
pub(super) mod invocation;
pub(super) mod query;
pub(super) mod send;
