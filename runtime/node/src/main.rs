//! The `shardloom` binary.

// Heap profilers see only the system allocator. CONTRIBUTING.md has the command.
#[cfg(not(system_allocator))]
mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(not(system_allocator))]
    allocator::configure();
    shardloom::commands::run()
}
