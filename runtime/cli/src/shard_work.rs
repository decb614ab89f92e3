//! Retries work on a shard, because the shard may change owners meanwhile.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::client::ClientError;
use crate::waiting::WaitReporter;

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
