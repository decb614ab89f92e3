//! Tests of the store on real files.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cleaning;
mod data_dir;
mod db;
mod disk_full;
mod fixtures;
mod legacy;
mod model;
mod salvage;
mod state;
mod state_damage;
mod tail;
mod wal;
mod write_group;
