//! Commands that report on a cluster without changing it.

pub(super) mod audit;
pub(super) mod endpoints;
pub(super) mod events;
pub(super) mod logs;
mod moves;
pub(super) mod nodes;
pub(super) mod status;
