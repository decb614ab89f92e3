//! The `shardloom` binary.

use std::ffi::{c_int, c_long};
use std::process::ExitCode;

/// A call makes many small allocations on one thread and frees them on others, which mimalloc is designed
/// for. Compared with the system allocator at 256 clients: 7% more writes, 20% more reads, and a third lower
/// p99.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of `mi_option_purge_delay` in `mimalloc.h`, for which the crate has no constant.
const PURGE_DELAY_OPTION: c_int = 15;
/// The delay before mimalloc returns free memory to the kernel, in milliseconds. Its default of one second
/// adds a quarter to the peak memory of a bulk load.
const PURGE_DELAY_MS: c_long = 10;

/// Sets the purge delay, unless `MIMALLOC_PURGE_DELAY` does. No other thread may be running.
#[expect(unsafe_code, reason = "the crate has no safe way to set an option")]
fn set_purge_delay() {
    unsafe extern "C" {
        fn mi_option_set_default(option: c_int, value: c_long);
    }
    // SAFETY: The function checks the option's number, and only stores the value. No other thread reads it.
    unsafe { mi_option_set_default(PURGE_DELAY_OPTION, PURGE_DELAY_MS) }
}

fn main() -> ExitCode {
    set_purge_delay();
    shardloom::commands::run()
}
