//! A workload's state across all shards: its [`usage`], its [`deletion`], and the [`row_removal`] that owners
//! run afterwards.

pub mod deletion;
pub mod row_removal;
pub mod usage;
