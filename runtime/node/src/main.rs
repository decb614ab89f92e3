//! The binary `shardloom`.

use std::process::ExitCode;

/// A call makes many small allocations on one thread, and frees them on others; that is what this allocator
/// is made for. Measured against the system's, 256 clients: 7 % more writes, 20 % more reads, a third off
/// p99.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    shardloom::commands::run()
}
