//! This node's shards: the loop that drives the pure protocol, their logs and state on disk, and the table of
//! served shards.

pub mod flush_holds;
pub mod log_ends;
pub mod log_entries;
pub mod long_calls;
pub(crate) mod pause_detector;
pub(crate) mod seals;
pub mod serving;
pub mod shard_logs;
pub mod shell;
pub(crate) mod space_monitor;
pub mod state;
