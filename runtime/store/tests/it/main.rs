//! Tests of the store on real files.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cleaning;
mod data_dir;
mod db;
mod db_recovery;
mod disk_full;
mod fixtures;
mod model;
mod tail;
mod wal;
