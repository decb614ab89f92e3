//! Runs work on every shard with limited concurrency, and retries it because shards may change owners
//! meanwhile.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use parking_lot::Mutex;

use crate::client::ClientError;
use crate::waiting::WaitReporter;

/// Number of shards processed concurrently, so that one can wait for the disk or a handover while others
/// proceed.
const CONCURRENCY: usize = 4;
/// Idle timeout for downloading a state or component. A node sends each part within half of this time, or not
/// at all.
pub(crate) const PART_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to retry a shard that currently cannot be read or written.
const RETRY_FOR: Duration = Duration::from_secs(120);
/// An attempt that lasted this long had started and was interrupted. Its retry may take just as long.
const LONG_ATTEMPT_MIN: Duration = Duration::from_secs(10);
/// Number of such interrupted attempts that are retried after [`RETRY_FOR`].
const INTERRUPTED_MAX: usize = 5;
/// Delay between attempts. A handover takes about this long.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Retries `attempt` while it fails with transient errors, such as after an owner dies. Returns the first
/// permanent error, or the last transient one.
pub(crate) fn with_retry<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let (end, mut interrupted) = (Instant::now() + RETRY_FOR, 0);
    let mut wait = None;
    loop {
        let started = Instant::now();
        let done = attempt();
        let late = Instant::now() >= end;
        match done {
            Err(error) if is_transient(&error) && !late => {
                wait.get_or_insert_with(|| {
                    WaitReporter::new(format!("{what}: retrying after error: {error:#}"))
                });
                thread::sleep(RETRY_DELAY);
            }
            Err(error)
                if is_transient(&error)
                    && started.elapsed() >= LONG_ATTEMPT_MIN
                    && interrupted < INTERRUPTED_MAX =>
            {
                interrupted += 1;
            }
            done => return done.with_context(|| what.to_owned()),
        }
    }
}

/// Returns whether a later attempt may succeed.
pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Rejected { problem, .. }) => problem.retryable,
        Some(ClientError::Lost { .. } | ClientError::Unreachable { .. }) => true,
        _ => false,
    }
}

/// Runs `work` on each shard, several at a time, and returns the results in shard order. After an error,
/// starts no further shard and returns the first error.
pub(crate) fn map_shards<T: Send, S: Send>(
    shards: impl IntoIterator<Item = S, IntoIter: Send>,
    work: impl Fn(S) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    // Set to `None` after a failure.
    let remaining = Mutex::new(Some(shards.into_iter().enumerate()));
    let done: Mutex<Vec<(usize, anyhow::Result<T>)>> = Mutex::default();
    let next = || remaining.lock().as_mut()?.next();
    thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some((number, shard)) = next() {
                    let result = work(shard);
                    let failed = result.is_err();
                    done.lock().push((number, result));
                    if failed {
                        *remaining.lock() = None;
                    }
                }
            });
        }
    });
    let mut done = done.into_inner();
    done.sort_by_key(|(number, _)| *number);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    #[test]
    fn keeps_order_and_stops_on_error() {
        assert_eq!(map_shards(0..50_u32, |shard| Ok(shard * 2)).unwrap()[49], 98);
        // Large enough that the other threads cannot finish while the failing one is descheduled.
        const MANY: u32 = 100_000_000;
        let started = Mutex::new(0);
        let failed = map_shards(0..MANY, |shard| {
            *started.lock() += 1;
            ensure!(shard != 3, "three");
            Ok(())
        });
        assert_eq!(failed.unwrap_err().to_string(), "three");
        assert!(*started.lock() < MANY);
    }
}
