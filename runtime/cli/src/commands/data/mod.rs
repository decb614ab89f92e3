//! Multi-step operations on stored data: backups, restores and conversions.

pub(super) mod backup;
pub(super) mod backups;
mod buckets;
pub(super) mod fence;
pub(super) mod operations;
pub(super) mod restore;
pub(super) mod to_objects;
