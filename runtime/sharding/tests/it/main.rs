//! Integration tests for the sharding crate's public API.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says so at once")]

mod leader_plans;
mod leader_quarantine;
mod leader_space;
mod map_bytes;
mod map_codec;
mod map_ineligible;
mod map_keys;
mod map_plan;
mod map_replica_sets;
mod map_route;
mod map_sizes;
mod map_table;
mod planner_fixture;
