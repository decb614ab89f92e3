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
pub(crate) fn with_retry<T>(
    description: &str,
    attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    with_retry_if(description, is_transient, attempt)
}

/// Like [`with_retry`], with another definition of a transient error.
pub(crate) fn with_retry_if<T>(
    description: &str,
    is_transient: fn(&anyhow::Error) -> bool,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (end, mut interruptions) = (Instant::now() + RETRY_FOR, 0);
    let mut wait = None;
    loop {
        let started = Instant::now();
        let attempt_result = attempt();
        let is_past_deadline = Instant::now() >= end;
        match attempt_result {
            Err(error) if is_transient(&error) && !is_past_deadline => {
                wait.get_or_insert_with(|| {
                    WaitReporter::new(format!("{description}: retrying after error: {error:#}"))
                });
                thread::sleep(RETRY_DELAY);
            }
            Err(error)
                if is_transient(&error)
                    && started.elapsed() >= LONG_ATTEMPT_MIN
                    && interruptions < INTERRUPTED_MAX =>
            {
                interruptions += 1;
            }
            attempt_result => return attempt_result.with_context(|| description.to_owned()),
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
    let results: Mutex<Vec<(usize, anyhow::Result<T>)>> = Mutex::default();
    let next = || remaining.lock().as_mut()?.next();
    thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some((number, shard)) = next() {
                    let result = work(shard);
                    let has_failed = result.is_err();
                    results.lock().push((number, result));
                    if has_failed {
                        *remaining.lock() = None;
                    }
                }
            });
        }
    });
    let mut results = results.into_inner();
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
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
        let map_result = map_shards(0..MANY, |shard| {
            *started.lock() += 1;
            ensure!(shard != 3, "three");
            Ok(())
        });
        assert_eq!(map_result.unwrap_err().to_string(), "three");
        assert!(*started.lock() < MANY);
    }
}
