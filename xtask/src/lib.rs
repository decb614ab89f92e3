//! `cargo xtask`: the demo, tests and checks. Each command sets up everything that it needs.
//!
//! Benchmarks, fault injection and packaging are in `xtask/tools`, so that the demo does not compile them.

mod c_guest;
mod cargo_tool;
pub mod check;
mod commands;
mod conformance;
mod crate_source;
mod demo;
mod engine;
mod foreign_guest;
mod go_guest;
pub mod guest_build;
pub mod guests;
pub mod javascript_guest;
mod lint;
mod parallel;
mod python_guest;
mod runner;
mod sdk_files;
mod simulate;
mod sqlite;
pub mod step;
pub mod suite;
mod system_packages;
pub mod test;
pub mod wasm_target;

pub use commands::{Xtask, exit_code};
// The manifest explains this dependency.
use regex_syntax as _;
