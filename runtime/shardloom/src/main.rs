//! The `shardloom` binary, which combines the server and the CLI.
//!
//! Paths that start with `shardloom::` refer to the library of `shardloom-dispatch`.

// `println!` and `eprintln!` panic on a closed pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

// Heap profilers see only the system allocator. CONTRIBUTING.md has the command.
#[cfg(not(system_allocator))]
mod allocator;
mod commands;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(not(system_allocator))]
    allocator::configure();
    commands::run()
}
