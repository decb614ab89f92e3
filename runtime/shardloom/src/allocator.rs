//! The binary's allocator, and how soon it returns free memory to the kernel.

use std::ffi::{c_int, c_long};
use std::thread;
use std::time::Duration;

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
/// The interval between forced purges. By itself, mimalloc purges only while the program frees more memory.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

#[expect(unsafe_code, reason = "the crate has no safe functions for these")]
unsafe extern "C" {
    /// Checks the option's number, and stores the value without synchronization.
    fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
}

/// Sets the purge delay, unless `MIMALLOC_PURGE_DELAY` does, and starts a thread that purges until the
/// process exits. No other thread may be running.
#[expect(unsafe_code, reason = "the crate has no safe way to set an option")]
pub(crate) fn configure() {
    // SAFETY: No other thread reads the option.
    unsafe { mi_option_set_default(PURGE_DELAY_OPTION, PURGE_DELAY_MS) }
    let purge_periodically = || {
        loop {
            thread::sleep(PURGE_INTERVAL);
            mi_collect(true);
        }
    };
    // A failure only costs memory.
    drop(thread::Builder::new().name("purge".to_owned()).spawn(purge_periodically));
}
