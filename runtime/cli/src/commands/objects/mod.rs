//! Commands that list and change a workload's objects, timers and messages.

mod all_objects;
mod dead_letters;
pub(super) mod erase;
pub(super) mod history;
pub(super) mod list;
mod listing;
pub(super) mod messages;
pub(super) mod rollout;
pub(super) mod sql;
pub(super) mod state;
pub(super) mod timers;
