//! Closed-loop clients for any system under test.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

use super::Op;
use super::usage::ResourceUsage;

const WARM_UP: Duration = Duration::from_secs(1);

/// The latency of each measured call.
pub(crate) type Latencies = Vec<Duration>;

/// A system under test, which runs as three processes.
pub(crate) trait BenchSystem: Sync {
    /// Returns the system's name in the report.
    fn name(&self) -> &'static str;

    /// Returns whether the system supports an operation.
    fn supports(&self, op: Op) -> bool;

    /// Creates a client with its own connection. For reads, its keys are written first.
    fn client(&self, op: Op, number: usize) -> Result<Box<dyn BenchClient>>;

    /// Returns the resources that the system's processes have used so far.
    fn usage(&self) -> Result<ResourceUsage>;
}

pub(crate) trait BenchClient: Send {
    /// Makes one call and waits for the reply. Any reply other than success is an error.
    fn call(&mut self, sequence: usize) -> Result<()>;
}

/// Makes calls for `measured` after a warm-up. Calls `on_start` when the measurement starts.
pub(crate) fn run(
    system: &dyn BenchSystem,
    op: Op,
    clients: usize,
    measured: Duration,
    on_start: impl FnOnce() -> Result<()>,
) -> Result<Latencies> {
    let mut callers = (0..clients).map(|number| system.client(op, number)).collect::<Result<Vec<_>>>()?;
    let (is_measuring, done) = (AtomicBool::new(false), AtomicBool::new(false));
    thread::scope(|scope| {
        let running: Vec<_> = callers
            .iter_mut()
            .enumerate()
            .map(|(number, caller)| {
                let (is_measuring, done) = (&is_measuring, &done);
                scope.spawn(move || run_client(&mut **caller, number, is_measuring, done))
            })
            .collect();
        thread::sleep(WARM_UP);
        let started = on_start();
        is_measuring.store(true, Ordering::Relaxed);
        thread::sleep(measured);
        done.store(true, Ordering::Relaxed);
        let mut latencies = Latencies::new();
        for caller in running {
            latencies.extend(caller.join().map_err(|_| anyhow!("a client panicked"))??);
        }
        started.map(|()| latencies)
    })
}

fn run_client(
    caller: &mut dyn BenchClient,
    number: usize,
    is_measuring: &AtomicBool,
    done: &AtomicBool,
) -> Result<Latencies> {
    let (mut latencies, mut sequence) = (Latencies::new(), number);
    while !done.load(Ordering::Relaxed) {
        sequence += 1;
        let started = Instant::now();
        caller.call(sequence)?;
        if is_measuring.load(Ordering::Relaxed) {
            latencies.push(started.elapsed());
        }
    }
    Ok(latencies)
}
