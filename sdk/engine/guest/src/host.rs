//! The functions of the glue module. Node.js provides them during the build.

use std::cell::Cell;

use shardloom_engine_abi::{CoreFunction, MONOTONIC_CLOCK, SLOT_COUNT, WALL_CLOCK};

pub(crate) type Slots = [u64; SLOT_COUNT];

#[link(wasm_import_module = "glue")]
unsafe extern "C" {
    safe fn call(function: CoreFunction, slots: *mut u64);
    safe fn now(clock: u32, buffer: &mut [u64; 2]) -> u64;
    safe fn build_entropy(address: *mut u8, length: usize);
}

thread_local! {
    pub(crate) static IS_BUILDING: Cell<bool> = const { Cell::new(true) };
}

/// Calls a core function with the arguments in `slots`, which must not be empty, and returns its result.
pub(crate) fn call_with_slots(function: CoreFunction, slots: &mut [u64]) -> u64 {
    call(function, slots.as_mut_ptr());
    slots[0]
}

/// Calls a canonical built-in.
pub(crate) fn builtin<const N: usize>(function: CoreFunction, arguments: [u32; N]) -> u32 {
    let mut slots = [0; 3];
    slots[..N].copy_from_slice(&arguments.map(u64::from));
    call_with_slots(function, &mut slots) as u32
}

pub(crate) fn fill_at_build(bytes: &mut [u8]) {
    build_entropy(bytes.as_mut_ptr(), bytes.len());
}

pub(crate) fn monotonic_milliseconds() -> f64 {
    now(MONOTONIC_CLOCK, &mut [0; 2]) as f64 / 1e6
}

/// The clock of the crate's C library, and so of `Date`.
#[unsafe(no_mangle)]
extern "C" fn __rquickjs_host_now_us() -> f64 {
    (now(WALL_CLOCK, &mut [0; 2]) / 1000) as f64
}
