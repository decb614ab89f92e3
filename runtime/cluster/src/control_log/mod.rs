//! Writes to the control log, restricted to commands that every member's build can read.

pub mod builds;
pub mod level_raiser;
pub mod limits;
pub mod writer;
