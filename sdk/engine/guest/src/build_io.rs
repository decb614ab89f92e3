//! The inputs and the output of the steps of a build.

use std::cell::RefCell;

thread_local! {
    static INPUTS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    static OUTPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Adds an input, and returns its address. Inputs are taken in the reverse order.
#[unsafe(no_mangle)]
extern "C" fn input(length: usize) -> *mut u8 {
    INPUTS.with_borrow_mut(|inputs| inputs.push_mut(vec![0; length]).as_mut_ptr())
}

#[unsafe(no_mangle)]
extern "C" fn output_address() -> *const u8 {
    OUTPUT.with_borrow(|output| output.as_ptr())
}

#[unsafe(no_mangle)]
extern "C" fn output_length() -> usize {
    OUTPUT.with_borrow(Vec::len)
}

/// An input that is cleared on drop, because freed memory would otherwise stay in the snapshot.
pub(crate) struct Input(Vec<u8>);

impl std::ops::Deref for Input {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        self.0.fill(0);
        std::hint::black_box(&self.0);
    }
}

pub(crate) fn take_input() -> Input {
    Input(INPUTS.with_borrow_mut(Vec::pop).unwrap_or_default())
}

pub(crate) fn set_output(bytes: &[u8]) {
    OUTPUT.set(bytes.to_vec());
}

pub(crate) fn clear() {
    INPUTS.take();
    OUTPUT.take();
}
