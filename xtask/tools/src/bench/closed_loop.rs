//! A closed-loop load: each client starts its next call as soon as the previous one returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use shardloom_harness::clients::run_clients_during;

/// The warm-up time, in which instances are created and caches fill.
const WARM_UP: Duration = Duration::from_secs(1);

/// Runs the clients for `duration` after a warm-up, and returns the latencies of the measured calls.
///
/// `call` makes one call, given a client and a sequence number. `on_start` runs when the measurement starts.
pub(super) fn run<C: Send>(
    clients: Vec<C>,
    call: impl Fn(&mut C, usize) -> Result<()> + Sync,
    duration: Duration,
    on_start: impl FnOnce() -> Result<()>,
) -> Result<Vec<Duration>> {
    let is_measuring = AtomicBool::new(false);
    let ((), latencies) = run_clients_during(
        clients.into_iter().enumerate(),
        |(number, mut client), done| {
            let (mut latencies, mut sequence) = (Vec::new(), number);
            while !done.load(Ordering::Relaxed) {
                sequence += 1;
                let started = Instant::now();
                call(&mut client, sequence)?;
                if is_measuring.load(Ordering::Relaxed) {
                    latencies.push(started.elapsed());
                }
            }
            Ok(latencies)
        },
        || {
            thread::sleep(WARM_UP);
            on_start()?;
            is_measuring.store(true, Ordering::Relaxed);
            thread::sleep(duration);
            Ok(())
        },
    )?;
    Ok(latencies.concat())
}
