//! The `shardloom` binary.

use std::process::ExitCode;

/// A call makes many small allocations on one thread and frees them on others, which mimalloc is designed
/// for. Compared with the system allocator at 256 clients: 7% more writes, 20% more reads, and a third lower
/// p99.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    shardloom::commands::run()
}
