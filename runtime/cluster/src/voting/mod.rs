//! Manages Raft voters and leadership. One, three or five members vote. A leader transfers leadership before
//! it exits, and reports which members it can reach.

pub mod candidacy;
pub(crate) mod elections;
pub mod group;
pub mod observer;
pub(crate) mod reachability;
pub mod step_down;
pub mod voters;
