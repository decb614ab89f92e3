//! The two places where a task can run.

use std::cell::Cell;

thread_local! {
    static HERE: Cell<Side> = const { Cell::new(Side::Pool) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Single,
    Pool,
}

impl Side {
    /// That of this thread. Any thread but the single one counts as one of the pool.
    pub(crate) fn here() -> Side {
        HERE.get()
    }

    /// Makes it the side of this thread.
    pub(crate) fn enter(self) {
        HERE.set(self);
    }
}
