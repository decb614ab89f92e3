//! Enforces a guest's CPU time limit and the request deadline.
//!
//! A running guest is checked on each clock tick. The check adds up its CPU time, compares that with the
//! limit, and yields the thread. After a while it also gives up the guest's time slice. Almost all calls
//! finish before their first tick and never read a clock.
//!
//! A guest releases its thread on ticks and whenever it waits for the host, and it may resume on another
//! thread. Time used by other tasks must not be charged to it, so calls are polled through
//! [`CpuClock::measure`], which tracks when the call is on a thread.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wasmtime::{Trap, UpdateDeadline};

use crate::preempted::PreemptedCall;
use crate::scheduler::TimeSlice;
use crate::stop::TimeoutKind;

/// The CPU time that a call may use without a time slice. Ticks follow the wall clock, so on a busy machine
/// even the shortest call may see one, and it must not queue behind CPU-bound calls.
const SHORT_CALL_MAX: Duration = Duration::from_millis(5);

/// Enforces the time limits of the current call. A clone enforces them for another store in the same call.
#[derive(Debug, Clone)]
pub(crate) struct TimeLimiter {
    run_max: Duration,
    deadline: Option<Instant>,
    clock: CpuClock,
    /// Set for a guest.
    pub(crate) workload: Option<Arc<str>>,
}

/// The CPU time that a call has used. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct CpuClock(Arc<CpuClockState>);

#[derive(Debug, Default)]
struct CpuClockState {
    /// The call's CPU time so far, excluding the time before its first tick.
    used_ns: AtomicU64,
    /// The thread CPU time up to which `used_ns` has been updated, or 0 before the first tick.
    last_sample_ns: AtomicU64,
    /// Whether the call has met its deadline, which then no longer applies.
    deadline_lifted: AtomicBool,
    /// Whether the call has run long enough to need time slices.
    cpu_bound: AtomicBool,
    time_slice: TimeSlice,
    /// The limit that the call has exceeded.
    expired: Mutex<Option<TimeoutKind>>,
}

impl TimeLimiter {
    pub(crate) fn new(run_max: Duration) -> TimeLimiter {
        TimeLimiter { run_max, deadline: None, clock: CpuClock::default(), workload: None }
    }

    /// Starts timing a call. The call must be polled through the returned clock.
    pub(crate) fn start(&mut self, deadline: Option<Instant>) -> CpuClock {
        self.deadline = deadline;
        *self.clock.0.expired.lock() = None;
        self.clock.reset();
        self.clock.clone()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(crate) fn clock(&self) -> CpuClock {
        self.clock.clone()
    }

    /// Returns the limit that the current call exceeded, if any.
    pub(crate) fn expired(&self) -> Option<TimeoutKind> {
        *self.clock.0.expired.lock()
    }

    /// Returns whether the call has exceeded a limit, even if no tick has noticed that yet.
    pub(crate) fn is_out_of_time(&self) -> bool {
        self.expired().is_some() || self.is_past_deadline()
    }

    fn is_past_deadline(&self) -> bool {
        let deadline = self.deadline.filter(|_| !self.clock.0.deadline_lifted.load(Ordering::Relaxed));
        deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Interrupts the call or makes it yield. Runs on the guest's thread on each tick.
    pub(crate) fn tick(&mut self) -> wasmtime::Result<UpdateDeadline> {
        let used = self.clock.usage_at_tick();
        if used >= self.run_max {
            return self
                .expire(TimeoutKind::RunTime(u32::try_from(self.run_max.as_millis()).unwrap_or(u32::MAX)));
        }
        if self.is_past_deadline() {
            return self.expire(TimeoutKind::Deadline);
        }
        // Even the first tick yields. Otherwise a flood of short calls would never count as preempted, and
        // other workloads would queue behind it.
        let preempted = self.workload.as_ref().and_then(|workload| PreemptedCall::new(workload, used));
        let long_call = (used >= SHORT_CALL_MAX).then(|| Arc::clone(&self.clock.0));
        self.clock.0.cpu_bound.fetch_or(long_call.is_some(), Ordering::Relaxed);
        let pause = async move {
            match long_call {
                Some(state) => state.time_slice.yield_now().await,
                None => tokio::task::yield_now().await,
            }
            drop(preempted);
        };
        Ok(UpdateDeadline::YieldCustom(1, Box::pin(pause)))
    }

    /// Acts like a tick in the middle of an import that is known to be CPU-bound. Fails if the call has run
    /// out of time.
    pub(crate) async fn yield_cpu_bound(&mut self) -> wasmtime::Result<()> {
        if matches!(self.tick()?, UpdateDeadline::Interrupt) {
            return Err(Trap::Interrupt.into());
        }
        self.clock.0.cpu_bound.store(true, Ordering::Relaxed);
        self.clock.0.time_slice.yield_now().await;
        Ok(())
    }

    fn expire(&mut self, kind: TimeoutKind) -> wasmtime::Result<UpdateDeadline> {
        *self.clock.0.expired.lock() = Some(kind);
        Ok(UpdateDeadline::Interrupt)
    }
}

impl CpuClock {
    /// Polls `call` and measures the CPU time that it uses.
    pub(crate) async fn measure<F: Future>(self, call: F) -> F::Output {
        let mut call = pin!(call);
        poll_fn(|context| {
            self.resume();
            let poll_result = call.as_mut().poll(context);
            self.suspend();
            poll_result
        })
        .await
    }

    /// Removes the deadline, once the call has produced the result that its caller was waiting for.
    pub(crate) fn lift_deadline(&self) {
        self.0.deadline_lifted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_cpu_bound(&self) -> bool {
        self.0.cpu_bound.load(Ordering::Relaxed)
    }

    /// Resets the call's CPU time to zero.
    pub(crate) fn reset_usage(&self) {
        self.0.used_ns.store(0, Ordering::Relaxed);
    }

    fn reset(&self) {
        self.0.deadline_lifted.store(false, Ordering::Relaxed);
        self.0.cpu_bound.store(false, Ordering::Relaxed);
        self.0.used_ns.store(0, Ordering::Relaxed);
        self.0.last_sample_ns.store(0, Ordering::Relaxed);
        self.0.time_slice.reset();
    }

    /// Marks the call as running on this thread. The thread's earlier CPU time is not charged to it.
    fn resume(&self) {
        if self.0.last_sample_ns.load(Ordering::Relaxed) != 0 {
            self.0.last_sample_ns.store(thread_time_ns(), Ordering::Relaxed);
        }
    }

    /// Marks the call as having released the thread or finished.
    fn suspend(&self) {
        if self.0.last_sample_ns.load(Ordering::Relaxed) != 0 {
            self.sample();
            self.0.time_slice.suspend();
        }
    }

    /// Returns the call's CPU time so far. Measurement starts at the first tick.
    fn usage_at_tick(&self) -> Duration {
        self.sample();
        Duration::from_nanos(self.0.used_ns.load(Ordering::Relaxed))
    }

    /// Adds the CPU time since the last sample. The call runs on one thread at a time, so there is no race.
    fn sample(&self) {
        let now = thread_time_ns();
        let previous = self.0.last_sample_ns.swap(now, Ordering::Relaxed);
        if previous != 0 {
            self.0.used_ns.fetch_add(now.saturating_sub(previous), Ordering::Relaxed);
        }
    }
}

/// A poll up to this long is charged its elapsed time, because reading the CPU clock is a system call.
const SHORT_POLL_MAX: Duration = Duration::from_micros(200);
/// The most that a longer poll is overcharged if its thread had to wait.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(1);

thread_local! {
    /// The time and result of this thread's last reading of its CPU clock.
    static LAST_SAMPLE: Cell<Option<(Instant, u64)>> = const { Cell::new(None) };
    /// The total CPU time that other threads have used on behalf of this thread's futures.
    static DELEGATED_NS: Cell<u64> = const { Cell::new(0) };
}

/// Adds CPU time that another thread has used to the poll that is running on this thread.
pub(crate) fn charge_delegated(cpu: Duration) {
    DELEGATED_NS.set(DELEGATED_NS.get().saturating_add(u64::try_from(cpu.as_nanos()).unwrap_or(u64::MAX)));
}

/// Awaits `future`, and passes the CPU time of each poll to `record`. Waiting and other tasks do not count,
/// but a call that moves to the background threads does.
pub fn meter_cpu<F: Future>(
    mut future: Pin<&mut F>,
    mut record: impl FnMut(Duration),
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        let started_at = Instant::now();
        let sampled_ns = recent_thread_time_ns(started_at);
        let delegated_ns = DELEGATED_NS.get();
        let poll_result = future.as_mut().poll(context);
        let mut used = started_at.elapsed();
        if used > SHORT_POLL_MAX {
            // The thread may have waited for a CPU or the disk.
            used = used.min(Duration::from_nanos(thread_time_ns().saturating_sub(sampled_ns)));
        }
        record(used + Duration::from_nanos(DELEGATED_NS.get() - delegated_ns));
        poll_result
    })
}

/// Returns the CPU time of this thread as of at most [`SAMPLE_AGE_MAX`] ago.
fn recent_thread_time_ns(now: Instant) -> u64 {
    let recent = LAST_SAMPLE.get().filter(|(sampled_at, _)| now - *sampled_at <= SAMPLE_AGE_MAX);
    let sample = recent.unwrap_or_else(|| (now, thread_time_ns()));
    LAST_SAMPLE.set(Some(sample));
    sample.1
}

/// Returns the CPU time that the current thread has used.
#[expect(unsafe_code, reason = "rustix bypasses libc, where the simulator replaces the clocks")]
fn thread_time_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
    assert_eq!(status, 0, "Linux always has this clock");
    let ns = Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0)).as_nanos();
    // A `u64` holds 584 years of nanoseconds.
    u64::try_from(ns).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::is_cpu_saturated;
    use crate::scheduler::parallelism;

    const RUN_MAX: Duration = Duration::from_millis(100);

    /// Busy-loops for the given CPU time.
    fn burn(time: Duration) {
        let end = thread_time_ns() + u64::try_from(time.as_nanos()).unwrap();
        while thread_time_ns() < end {}
    }

    fn poll<T>(call: &mut Pin<Box<impl Future<Output = T>>>) -> Poll<T> {
        call.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    /// Returns `Pending` once, like an import that waits for the host.
    async fn wait() {
        let mut has_waited = false;
        poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }

    #[test]
    fn short_calls_saturate_their_workload() {
        let mut pauses = Vec::new();
        for _ in 0..100 * parallelism() {
            let mut limiter = TimeLimiter { workload: Some("flood".into()), ..TimeLimiter::new(RUN_MAX) };
            match limiter.tick().unwrap() {
                UpdateDeadline::YieldCustom(_, pause) => pauses.push(pause),
                _ => panic!("the call did not yield at its first tick"),
            }
        }
        assert!(is_cpu_saturated("flood"));
        drop(pauses);
        assert!(!is_cpu_saturated("flood"));
    }

    #[test]
    fn ignores_earlier_time_of_new_thread() {
        let mut limiter = TimeLimiter::new(RUN_MAX);
        let clock = limiter.start(None);
        let mut call = Box::pin(clock.measure(async move {
            limiter.tick().unwrap();
            wait().await;
            limiter.tick().unwrap();
            limiter.expired()
        }));
        assert!(poll(&mut call).is_pending());
        let other_thread = std::thread::spawn(move || {
            burn(RUN_MAX * 2);
            poll(&mut call)
        });
        assert_eq!(other_thread.join().unwrap(), Poll::Ready(None));
    }

    #[test]
    fn ignores_time_of_other_tasks() {
        let mut limiter = TimeLimiter::new(RUN_MAX);
        let clock = limiter.start(None);
        let mut call = Box::pin(clock.measure(async move {
            limiter.tick().unwrap();
            wait().await;
            limiter.tick().unwrap();
            limiter.expired()
        }));
        assert!(poll(&mut call).is_pending());
        burn(RUN_MAX * 2);
        assert_eq!(poll(&mut call), Poll::Ready(None));
    }

    #[test]
    fn meter_counts_only_its_future() {
        let mut cpu = Duration::ZERO;
        let work = pin!(async {
            burn(RUN_MAX / 10);
            wait().await;
            burn(RUN_MAX / 10);
        });
        let mut call = Box::pin(meter_cpu(work, |used| cpu += used));
        let start_ns = thread_time_ns();
        assert!(poll(&mut call).is_pending());
        burn(RUN_MAX);
        assert!(poll(&mut call).is_ready());
        drop(call);
        // In a virtual machine, a thread's clock can jump, so the polls may take longer than they burn.
        let total = Duration::from_nanos(thread_time_ns() - start_ns);
        assert!((RUN_MAX / 5..=total - RUN_MAX).contains(&cpu), "{cpu:?} of {total:?}");
    }

    #[tokio::test]
    async fn meter_follows_call_to_background_threads() {
        let clock = CpuClock::default();
        clock.0.cpu_bound.store(true, Ordering::Relaxed);
        let call = Box::pin(async {
            tokio::task::yield_now().await;
            burn(RUN_MAX);
            std::thread::current().id()
        });
        let mut cpu = Duration::ZERO;
        let thread = meter_cpu(pin!(crate::background::run(clock, call)), |used| cpu += used).await;
        assert_ne!(thread, std::thread::current().id());
        assert!((RUN_MAX..2 * RUN_MAX).contains(&cpu), "{cpu:?}");
    }

    #[test]
    fn accumulates_time_across_waits() {
        let mut limiter = TimeLimiter::new(RUN_MAX);
        let clock = limiter.start(None);
        let mut call = Box::pin(clock.measure(async move {
            limiter.tick().unwrap();
            for _ in 0..3 {
                burn(RUN_MAX / 2);
                wait().await;
            }
            limiter.tick().unwrap();
            limiter.expired()
        }));
        let expired = loop {
            if let Poll::Ready(expired) = poll(&mut call) {
                break expired;
            }
        };
        assert!(matches!(expired, Some(TimeoutKind::RunTime(100))), "{expired:?}");
    }
}
