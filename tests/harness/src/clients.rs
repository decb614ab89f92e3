//! Runs the clients of a load, each on its own thread.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use crate::wait::until;

/// Runs `client` once per input while `action` runs. Each client must return once its flag is set, which
/// happens when `action` returns.
///
/// Returns the clients' results in the order of the inputs. If both the action and a client fail, the error
/// includes both failures, because either may have caused the other.
pub fn run_clients_during<I: Send, R: Send, T>(
    inputs: impl IntoIterator<Item = I>,
    client: impl Fn(I, &AtomicBool) -> Result<R> + Sync,
    action: impl FnOnce() -> Result<T>,
) -> Result<(T, Vec<R>)> {
    let (client, stop) = (&client, &AtomicBool::new(false));
    thread::scope(|scope| {
        let threads: Vec<_> =
            inputs.into_iter().map(|input| scope.spawn(move || client(input, stop))).collect();
        let outcome = action();
        stop.store(true, Ordering::Relaxed);
        let results: Result<Vec<R>> = threads.into_iter().map(|thread| join_client(thread)?).collect();
        match (outcome, results) {
            (Ok(outcome), Ok(results)) => Ok((outcome, results)),
            (Err(error), Ok(_)) | (Ok(_), Err(error)) => Err(error),
            (Err(error), Err(client_error)) => {
                Err(client_error.context(format!("{error:#}; a client also failed")))
            }
        }
    })
}

/// Runs `client` to completion once per input, concurrently. Returns the results in the order of the inputs.
pub fn run_clients<I: Send, R: Send>(
    inputs: impl IntoIterator<Item = I>,
    client: impl Fn(I) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let ((), results) = run_clients_during(inputs, |input, _| client(input), || Ok(()))?;
    Ok(results)
}

/// Waits for a client's thread, and turns a panic into an error.
pub fn join_client<T>(client: ScopedJoinHandle<'_, T>) -> Result<T> {
    client.join().map_err(|_| anyhow!("a client panicked"))
}

/// Waits until the clients have added `count` more calls to `completed_calls`.
pub fn wait_for_more_calls(completed_calls: &AtomicU64, count: u64, timeout: Duration) -> Result<()> {
    let initial = completed_calls.load(Ordering::Relaxed);
    until("calls to complete", timeout, || {
        let calls = completed_calls.load(Ordering::Relaxed) - initial;
        ensure!(calls >= count, "{calls} of {count} calls have completed");
        Ok(())
    })
}
