//! The two kinds of thread on which a task can run.

use std::cell::Cell;

thread_local! {
    static CURRENT: Cell<ThreadKind> = const { Cell::new(ThreadKind::Pool) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThreadKind {
    Single,
    Pool,
}

impl ThreadKind {
    /// Returns the current thread's kind. Every thread except the single one counts as part of the pool.
    pub(crate) fn current() -> ThreadKind {
        CURRENT.get()
    }

    /// Sets the current thread's kind.
    pub(crate) fn set_current(self) {
        CURRENT.set(self);
    }
}
