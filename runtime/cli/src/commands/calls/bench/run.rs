//! Drives a run from warm-up to the last response, prints progress every second, and handles Ctrl-C.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::task::unconstrained;
use tokio::time::{MissedTickBehavior, interval};

use super::load::{LoadGenerator, LoadModel, RoutingMode};
use super::report::{self, ModeResult};
use super::stats::{CallStats, ModeStats};
use crate::output;

/// The length of each routing mode's time slice when several modes alternate, in seconds.
const TIME_SLICE_S: u32 = 2;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct RunPlan<'a> {
    pub(super) routing_modes: &'a [RoutingMode],
    pub(super) load_model: LoadModel,
    pub(super) seconds: u32,
    pub(super) warm_up: u32,
}

pub(super) struct RunResults {
    pub(super) mode_results: Vec<ModeResult>,
    /// Calls made before measurement started, so that totals can be reconciled with external counts.
    pub(super) warm_up: CallStats,
    /// CPU time per second of measurement.
    pub(super) cpu_usage: f64,
}

/// The current phase of a run.
struct RunPhase {
    started_at: Instant,
    mode: Cell<&'static str>,
    is_warm_up: Cell<bool>,
}

/// Executes a plan. Fails if the process cannot get descriptors or timers.
pub(super) fn run(load: &LoadGenerator, plan: &RunPlan<'_>) -> anyhow::Result<RunResults> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let phase = RunPhase { started_at: Instant::now(), mode: Cell::new(""), is_warm_up: Cell::new(true) };
    // All clients share one task, so it must be exempt from Tokio's cooperative scheduling budget.
    runtime.block_on(unconstrained(async {
        tokio::select! {
            biased;
            results = measure(load, plan, &phase) => results,
            error = monitor(load, &phase) => Err(error),
        }
    }))
}

async fn measure(load: &LoadGenerator, plan: &RunPlan<'_>, phase: &RunPhase) -> anyhow::Result<RunResults> {
    let warm_up = RefCell::new(ModeStats::default());
    for routing_mode in plan.routing_modes {
        phase.mode.set(report::mode_name(*routing_mode));
        if plan.warm_up > 0 && load.stopped.get().is_none() {
            load.run(*routing_mode, plan.load_model, Duration::from_secs(plan.warm_up.into()), &warm_up)
                .await?;
        }
    }
    phase.is_warm_up.set(false);
    let mode_stats: Vec<RefCell<ModeStats>> = plan.routing_modes.iter().map(|_| RefCell::default()).collect();
    let (start, cpu_at_start) = (Instant::now(), cpu_time());
    for seconds in time_slices(plan.seconds, plan.routing_modes.len()) {
        for (routing_mode, stats) in plan.routing_modes.iter().zip(&mode_stats) {
            phase.mode.set(report::mode_name(*routing_mode));
            if load.stopped.get().is_none() {
                load.run(*routing_mode, plan.load_model, Duration::from_secs(seconds.into()), stats).await?;
            }
        }
    }
    let cpu_usage =
        (cpu_time() - cpu_at_start).as_secs_f64() / start.elapsed().as_secs_f64().max(f64::EPSILON);
    let mode_results = plan.routing_modes.iter().zip(mode_stats);
    let mode_results = mode_results
        .map(|(routing_mode, stats)| ModeResult { routing_mode: *routing_mode, stats: stats.into_inner() });
    Ok(RunResults { mode_results: mode_results.collect(), warm_up: warm_up.into_inner().all, cpu_usage })
}

/// Splits `seconds` into time slices. A single mode gets one slice.
fn time_slices(seconds: u32, modes: usize) -> Vec<u32> {
    let slice = if modes > 1 { TIME_SLICE_S } else { seconds };
    let full_slices = (0..seconds / slice).map(|_| slice);
    full_slices.chain(Some(seconds % slice).filter(|rest| *rest > 0)).collect()
}

/// Prints progress and handles Ctrl-C. Returns only if the signal handler cannot be installed.
async fn monitor(load: &LoadGenerator, phase: &RunPhase) -> anyhow::Error {
    let listen = async {
        let stops: [fn(&LoadGenerator); 2] = [LoadGenerator::stop, |load| load.abort.cancel()];
        for stop in stops {
            if let Err(error) = tokio::signal::ctrl_c().await {
                return anyhow::Error::from(error).context("cannot install the Ctrl-C handler");
            }
            stop(load);
        }
        pending().await
    };
    tokio::select! {
        error = listen => error,
        never = print_progress(load, phase) => match never {},
    }
}

async fn print_progress(load: &LoadGenerator, phase: &RunPhase) -> Infallible {
    let mut ticker = interval(PROGRESS_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticker.tick().await;
    loop {
        ticker.tick().await;
        let mut recent = load.recent.borrow_mut();
        let phase_prefix = if phase.is_warm_up.get() { "warm-up " } else { "" };
        let label = format!("{phase_prefix}{}", phase.mode.get());
        output::print_stderr(report::format_progress(phase.started_at.elapsed().as_secs(), &label, &recent));
        recent.clear();
    }
}

/// Returns the CPU time that this process has used.
fn cpu_time() -> Duration {
    let spent = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(spent).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_slices_cover_whole_duration() {
        assert_eq!(time_slices(10, 1), [10]);
        assert_eq!(time_slices(7, 2), [2, 2, 2, 1]);
        assert_eq!(time_slices(1, 2), [1]);
    }
}
