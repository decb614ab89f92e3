//! The binary's allocator, and how soon it returns free memory to the kernel.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::thread;
use std::time::Duration;

use mimalloc::MiMalloc;

/// A call makes many small allocations on one thread and frees them on others, which mimalloc is designed
/// for. Compared with the system allocator at 256 clients: 7% more writes, 20% more reads, and a third lower
/// p99.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Zeroed allocations from this size take memory only where they are written. mimalloc would fill them, and
/// sled and quinn reserve 15 MiB that they hardly use.
const LAZY_ZERO_BYTES_MIN: usize = 2 << 20;
/// A multiple of the page size on every supported platform.
const PAGE_ALIGNMENT: usize = 64 << 10;

struct Allocator;

#[expect(unsafe_code, reason = "an allocator cannot be written without it")]
// SAFETY: mimalloc allocates and frees all blocks, under the callers' own guarantees.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() < LAZY_ZERO_BYTES_MIN || !cfg!(target_os = "linux") {
            return unsafe { MiMalloc.alloc_zeroed(layout) };
        }
        let block = unsafe { MiMalloc.alloc(layout) };
        if block.is_null() {
            return block;
        }
        let head_bytes = block.addr().wrapping_neg() % PAGE_ALIGNMENT;
        let page_bytes = (layout.size() - head_bytes) / PAGE_ALIGNMENT * PAGE_ALIGNMENT;
        // SAFETY: All ranges are within the block. Its pages are private and anonymous, so Linux replaces
        // discarded ones with zeros.
        unsafe {
            let is_discarded =
                libc::madvise(block.add(head_bytes).cast(), page_bytes, libc::MADV_DONTNEED) == 0;
            let tail_offset = head_bytes + if is_discarded { page_bytes } else { 0 };
            block.write_bytes(0, head_bytes);
            block.add(tail_offset).write_bytes(0, layout.size() - tail_offset);
        }
        block
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_zeroed_blocks_have_no_old_contents() {
        for extra_bytes in [0, 1, 4096, PAGE_ALIGNMENT - 1, LAZY_ZERO_BYTES_MIN + 7] {
            let bytes = LAZY_ZERO_BYTES_MIN + extra_bytes;
            drop(std::hint::black_box(vec![0xff_u8; bytes]));
            assert!(std::hint::black_box(vec![0_u8; bytes]).iter().all(|byte| *byte == 0), "{bytes} bytes");
        }
    }
}
