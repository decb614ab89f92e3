//! Commands that change a cluster's members, leader and settings, or repair its shards.

pub mod members;
pub mod repair;
pub(super) mod settings;
pub(super) mod step_down;
