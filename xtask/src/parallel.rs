//! Runs independent jobs at the same time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{panic, thread};

use anyhow::Result;

/// Serialises tool installation. A job holds the guard while it checks for a tool and installs it, so that
/// the other job neither installs the tool again nor uses a partial installation.
pub(crate) fn lock_installation() -> MutexGuard<'static, ()> {
    static INSTALLATION: Mutex<()> = Mutex::new(());
    INSTALLATION.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs both jobs to completion. If both fail, the error names both causes.
pub(crate) fn join<A: Send, B>(
    first: impl FnOnce() -> Result<A> + Send,
    second: impl FnOnce() -> Result<B>,
) -> Result<(A, B)> {
    let results = thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        (first.join().unwrap_or_else(|payload| panic::resume_unwind(payload)), second)
    });
    match results {
        (Ok(first), Ok(second)) => Ok((first, second)),
        (Err(first), Err(second)) => Err(second.context(format!("{first:#}; and also"))),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}
