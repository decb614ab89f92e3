//! Delays the next attempt after a slow migration has failed.
//!
//! Every call to an object attempts its missing migrations. Without a backoff, a few failing calls per second
//! would fill the object's queue, and lock out the operator who wants to repair it.

use std::time::{Duration, Instant};

use quick_cache::sync::Cache;
use shardloom_protocol::digest::Digest;

use super::SqlError;

/// The shortest attempt that starts a backoff. Faster ones cost about as much as an ordinary call.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(20);
/// The backoff as a multiple of the attempt's duration. Attempts then take a tenth of an object's time.
const BACKOFF_FACTOR: u32 = 9;
/// The longest backoff, in case the cause was temporary.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The number of failures that a node retains. An evicted one only costs an early attempt.
const FAILURES_MAX: usize = 4096;

/// Recent failures, by a digest of the attempt's inputs.
pub(super) struct MigrationBackoff(Option<Cache<Digest, Failure>>);

#[derive(Clone)]
struct Failure {
    error: SqlError,
    retry_at: Instant,
}

impl MigrationBackoff {
    pub(super) fn new() -> MigrationBackoff {
        MigrationBackoff(Some(Cache::new(FAILURES_MAX)))
    }

    pub(super) fn disabled() -> MigrationBackoff {
        MigrationBackoff(None)
    }

    /// Returns the error of the last attempt, unless it is time for another.
    pub(super) fn check(&self, inputs: &Digest, now: Instant) -> Result<(), SqlError> {
        self.0
            .as_ref()
            .and_then(|failures| failures.get(inputs))
            .filter(|failure| now < failure.retry_at)
            .map_or(Ok(()), |failure| Err(failure.error))
    }

    pub(super) fn record(&self, inputs: Digest, error: &SqlError, duration: Duration, now: Instant) {
        if duration >= ATTEMPT_TIME_MIN
            && let Some(failures) = &self.0
        {
            let retry_at = now + (duration * BACKOFF_FACTOR).min(BACKOFF_MAX);
            failures.insert(inputs, Failure { error: error.clone(), retry_at });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_take_a_tenth_of_the_time_at_any_call_rate() {
        let (inputs, error) = (Digest::compute(b"inputs"), SqlError::new(1, "failed"));
        for attempt in [20, 150, 1000, 6000].map(Duration::from_millis) {
            for call_interval in [1, 7, 300].map(Duration::from_millis) {
                let (backoff, start, total) = (MigrationBackoff::new(), Instant::now(), attempt * 200);
                let (mut now, mut attempts) = (start, 0);
                while now < start + total {
                    if backoff.check(&inputs, now).is_ok() {
                        (now, attempts) = (now + attempt, attempts + 1);
                        backoff.record(inputs, &error, attempt, now);
                    }
                    now += call_interval;
                }
                assert!((10..=20).contains(&attempts), "{attempts} of {attempt:?}, every {call_interval:?}");
            }
        }
    }
}
