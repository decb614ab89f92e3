//! The job loop, and the hooks through which it reports to the SDK.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ffi::c_void;
use std::{process, ptr};

use rquickjs_sys::{self as qjs, JSAtom, JSContext, JSRuntime, JSValue};

use crate::realm::runtime;
use crate::value::{Result, Value, atom, exception};

unsafe extern "C" {
    /// From the patch `async-context`.
    fn JS_SetAsyncContextHolder(runtime: *mut JSRuntime, holder: JSValue, name: JSAtom);
}

/// `engine.d.ts` documents them.
struct Hooks {
    rejected: Value,
    handled: Value,
    uncaught: Value,
    fatal: Value,
}

thread_local! {
    static HOOKS: Cell<Option<&'static Hooks>> = const { Cell::new(None) };
    static IDLE_CALLBACKS: RefCell<VecDeque<Value>> = const { RefCell::new(VecDeque::new()) };
}

pub(crate) fn set_hooks(hooks: &Value) -> Result<()> {
    let [context, rejected, handled, uncaught, fatal] =
        ["context", "rejected", "handled", "uncaught", "fatal"].map(|name| hooks.get(atom(name)));
    let hooks = Hooks { rejected: rejected?, handled: handled?, uncaught: uncaught?, fatal: fatal? };
    HOOKS.set(Some(Box::leak(Box::new(hooks))));
    let context = context?;
    if context.is_object() {
        // SAFETY: the runtime keeps its own reference to the object.
        unsafe {
            JS_SetAsyncContextHolder(runtime(), context.raw(), atom("current"));
            qjs::JS_SetHostPromiseRejectionTracker(runtime(), Some(track_rejection), ptr::null_mut());
        }
    }
    Ok(())
}

fn call_hook(select: impl FnOnce(&Hooks) -> &Value, arguments: &[Value]) {
    if let Some(hook) = HOOKS.get().map(select) {
        // A hook fails only if the stack or the memory is exhausted, and then it cannot report that either.
        let _ = hook.call(&Value::UNDEFINED, arguments);
    }
}

unsafe extern "C" fn track_rejection(
    _: *mut JSContext,
    promise: JSValue,
    reason: JSValue,
    is_handled: bool,
    _: *mut c_void,
) {
    // SAFETY: QuickJS keeps both values alive.
    let arguments = [promise, reason].each_ref().map(|raw| unsafe { Value::borrowed(raw) }.clone());
    call_hook(|hooks| if is_handled { &hooks.handled } else { &hooks.rejected }, &arguments);
}

/// Schedules a function for the time when no job is left. The jobs that it adds run before the next one.
pub(crate) fn on_idle(callback: Value) {
    IDLE_CALLBACKS.with_borrow_mut(|callbacks| callbacks.push_back(callback));
}

pub(crate) fn has_jobs() -> bool {
    // SAFETY: the runtime is alive.
    unsafe { qjs::JS_IsJobPending(runtime()) }
}

/// Runs jobs and idle callbacks until none is left.
pub(crate) fn run() {
    loop {
        // SAFETY: no job is running.
        let outcome = match unsafe { qjs::JS_ExecutePendingJob(runtime(), &mut ptr::null_mut()) } {
            1.. => continue,
            0 => match IDLE_CALLBACKS.with_borrow_mut(VecDeque::pop_front) {
                Some(callback) => callback.call(&Value::UNDEFINED, &[]),
                None => return,
            },
            _ => Err(exception()),
        };
        if let Err(thrown) = outcome {
            call_hook(|hooks| &hooks.uncaught, &[thrown]);
        }
    }
}

/// Reports an error that the call cannot survive, and traps.
pub(crate) fn abort(thrown: Value) -> ! {
    call_hook(|hooks| &hooks.fatal, &[thrown]);
    process::abort()
}
