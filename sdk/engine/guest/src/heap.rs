//! Memory. Rust and the host allocate from the same heap as QuickJS.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::c_void;
use std::{process, slice};

use bumpalo::Bump;
use rquickjs_sys as qjs;

use crate::realm::runtime;

/// The alignment of `malloc`.
const MALLOC_ALIGNMENT: usize = 16;
/// The largest alignment in the canonical ABI.
const VALUE_ALIGNMENT: usize = 8;
/// The most memory that an arena keeps for the next call, so that one large value does not occupy it forever.
const SPARE_ARENA_BYTES_MAX: usize = 16 << 10;

unsafe extern "C" {
    safe fn malloc(size: usize) -> *mut u8;
    safe fn aligned_alloc(alignment: usize, size: usize) -> *mut u8;
    fn free(block: *mut u8);
}

struct Malloc;

#[global_allocator]
static ALLOCATOR: Malloc = Malloc;

// SAFETY: the C library's allocator meets the contract for the alignments that each function is used for.
unsafe impl GlobalAlloc for Malloc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.align() {
            ..=MALLOC_ALIGNMENT => malloc(layout.size()),
            alignment => aligned_alloc(alignment, layout.pad_to_align().size()),
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the block came from `alloc`.
        unsafe { free(block) }
    }
}

/// Allocates a string or list that the host passes in. The collector counts it as part of the heap.
#[unsafe(no_mangle)]
extern "C" fn cabi_realloc(old: *mut c_void, old_size: usize, alignment: usize, size: usize) -> *mut c_void {
    let old = if old_size == 0 { std::ptr::null_mut() } else { old };
    // SAFETY: the host passes only blocks that this function has returned.
    let block = unsafe { qjs::js_realloc_rt(runtime(), old, size as qjs::size_t) };
    match (block.is_null(), size) {
        (true, 0) => std::ptr::without_provenance_mut(alignment),
        (true, _) => process::abort(),
        (false, _) => block,
    }
}

/// A block of QuickJS's heap, which is freed on drop.
pub(crate) struct Block {
    address: *mut u8,
    length: usize,
}

impl Block {
    /// # Safety
    /// The bytes must be initialized, come from `cabi_realloc`, and have no other owner.
    pub(crate) unsafe fn adopt(address: u64, length: usize) -> Block {
        Block { address: address as u32 as *mut u8, length }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        // SAFETY: the block is owned and initialized.
        unsafe { slice::from_raw_parts(self.address, self.length) }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if self.length > 0 {
            // SAFETY: the block is owned.
            unsafe { qjs::js_free_rt(runtime(), self.address.cast()) }
        }
    }
}

thread_local! {
    static SPARE_ARENA: Cell<Option<Bump>> = const { Cell::new(None) };
}

/// The memory of the values that one call passes to or gets from the host.
pub(crate) struct Arena(Bump);

impl Arena {
    pub(crate) fn new() -> Arena {
        Arena(SPARE_ARENA.take().unwrap_or_default())
    }

    /// Returns zeroed bytes that are aligned for any value.
    #[expect(clippy::mut_from_ref, reason = "each call returns other memory")]
    pub(crate) fn allocate(&self, size: usize) -> &mut [u8] {
        let words = self.0.alloc_slice_fill_copy(size.div_ceil(VALUE_ALIGNMENT), 0u64);
        // SAFETY: the words cover `size` bytes.
        unsafe { slice::from_raw_parts_mut(words.as_mut_ptr().cast(), size) }
    }

    pub(crate) fn copy(&self, bytes: &[u8]) -> &mut [u8] {
        self.0.alloc_slice_copy(bytes)
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        if self.0.allocated_bytes() <= SPARE_ARENA_BYTES_MAX {
            self.0.reset();
            SPARE_ARENA.set(Some(std::mem::take(&mut self.0)));
        }
    }
}
