//! The instance's only runtime and context.

use std::cell::Cell;
use std::ptr;

use rquickjs_sys::{JSContext, JSRuntime};

thread_local! {
    static RUNTIME: Cell<*mut JSRuntime> = const { Cell::new(ptr::null_mut()) };
    static CONTEXT: Cell<*mut JSContext> = const { Cell::new(ptr::null_mut()) };
}

pub(crate) fn set(runtime: *mut JSRuntime, context: *mut JSContext) {
    CONTEXT.set(context);
    RUNTIME.set(runtime);
}

pub(crate) fn runtime() -> *mut JSRuntime {
    RUNTIME.get()
}

pub(crate) fn context() -> *mut JSContext {
    CONTEXT.get()
}
