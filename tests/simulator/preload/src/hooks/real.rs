//! Finds the C library's version of a replaced function.

use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};

use libc::c_void;

pub(super) struct RealFunction {
    /// Ends with a null byte.
    name: &'static str,
    /// Not a `OnceLock`, which itself calls a replaced function.
    address: AtomicPtr<c_void>,
}

impl RealFunction {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, address: AtomicPtr::new(ptr::null_mut()) }
    }

    pub(super) fn address(&self) -> *mut c_void {
        let mut address = self.address.load(Ordering::Relaxed);
        if address.is_null() {
            // SAFETY: the name is a C string.
            address = unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr().cast()) };
            self.address.store(address, Ordering::Relaxed);
        }
        address
    }
}
