//! Work on every shard of a cluster, which may change hands meanwhile: some at once, each again and again.

use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::client::ClientError;
use super::waiting::Wait;

/// Shards that are on their way at once: one waits for the disk or a hand-over while others go on.
const SHARDS_AT_ONCE: usize = 4;
/// How long a node may send nothing of a state, or of a component: it answers each part within half of that,
/// or not at all.
pub(super) const PART_SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a shard is tried that cannot be read or written now.
const TRIES_MAX: Duration = Duration::from_secs(120);
/// A try that has lasted so long had begun, and has broken off: what took long may take long again.
const BEGUN_AFTER: Duration = Duration::from_secs(10);
/// How often that may happen after [`TRIES_MAX`].
const BROKEN_OFF_MAX: usize = 5;
/// The pause between two tries: hand-overs take about as long.
const TRY_PAUSE: Duration = Duration::from_millis(200);

/// Does something again and again while the cluster says, or seems to say, that it may go later: an owner
/// dies, say.
///
/// # Errors
/// The last one, or the first that no waiting will mend.
pub(super) fn tried<T>(what: &str, mut act: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let (end, mut broken_off) = (Instant::now() + TRIES_MAX, 0);
    let mut waits = None;
    loop {
        let begun = Instant::now();
        let done = act();
        let late = Instant::now() >= end;
        match done {
            Err(error) if is_transient(&error) && !late => {
                waits.get_or_insert_with(|| Wait::of(format!("{what}: retrying after error: {error:#}")));
                thread::sleep(TRY_PAUSE);
            }
            Err(error)
                if is_transient(&error) && begun.elapsed() >= BEGUN_AFTER && broken_off < BROKEN_OFF_MAX =>
            {
                broken_off += 1;
            }
            done => return done.with_context(|| what.to_owned()),
        }
    }
}

/// Whether a later attempt may succeed.
pub(super) fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Refused { problem, .. }) => problem.retryable,
        Some(ClientError::Lost { .. } | ClientError::Unreachable { .. }) => true,
        _ => false,
    }
}

/// Does something to each shard, to some at once; in the order of the shards.
///
/// # Errors
/// The first that there was; no further shard is begun then.
pub(super) fn each_shard<T: Send, S: Send>(
    shards: impl IntoIterator<Item = S, IntoIter: Send>,
    act: impl Fn(S) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    // None once one has failed.
    let left = Mutex::new(Some(shards.into_iter().enumerate()));
    let done: Mutex<Vec<(usize, anyhow::Result<T>)>> = Mutex::default();
    let next = || left.lock().unwrap_or_else(PoisonError::into_inner).as_mut()?.next();
    thread::scope(|scope| {
        for _ in 0..SHARDS_AT_ONCE {
            scope.spawn(|| {
                while let Some((number, shard)) = next() {
                    let result = act(shard);
                    let failed = result.is_err();
                    done.lock().unwrap_or_else(PoisonError::into_inner).push((number, result));
                    if failed {
                        *left.lock().unwrap_or_else(PoisonError::into_inner) = None;
                    }
                }
            });
        }
    });
    let mut done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.sort_by_key(|(number, _)| *number);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    #[test]
    fn each_shard_gives_its_results_in_order_and_stops_at_an_error() {
        assert_eq!(each_shard(0..50_u32, |shard| Ok(shard * 2)).unwrap()[49], 98);
        // So many that nobody gets through them while the one that fails waits for its turn.
        const MANY: u32 = 100_000_000;
        let begun = Mutex::new(0);
        let failed = each_shard(0..MANY, |shard| {
            *begun.lock().unwrap() += 1;
            ensure!(shard != 3, "three");
            Ok(())
        });
        assert_eq!(failed.unwrap_err().to_string(), "three");
        assert!(*begun.lock().unwrap() < MANY);
    }
}
