//! Tests with real nodes in one process, using real disks and QUIC over loopback. Each node has its own
//! runtime, so that it can be killed.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod compiling;
mod damaged_states;
mod failover;
mod levels;
mod limits;
mod many;
mod partition;
mod ports;
mod readmission;
mod rejoining;
mod requests;
mod snapshots;
mod state;
mod step_down;
mod test_cluster;
