//! Measures how the call threads spend their time.

use std::cell::{Cell, OnceCell};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::policy::ThreadUsage;
use crate::thread_kind::ThreadKind;

/// The threshold for a long poll, about the time of twenty small calls.
const LONG_POLL: Duration = Duration::from_micros(500);
/// Three scheduler statistics for the thread that opens the file. The second is its time spent waiting for a
/// CPU, in nanoseconds.
const SCHEDSTAT_PATH: &str = "/proc/thread-self/schedstat";

thread_local! {
    static METER: OnceCell<Arc<Mutex<ThreadMeter>>> = const { OnceCell::new() };
    static IS_TIMING: Cell<bool> = const { Cell::new(false) };
}

/// Ends the timing of a poll, even if it panics.
struct TimingGuard;

impl Drop for TimingGuard {
    fn drop(&mut self) {
        IS_TIMING.set(false);
    }
}

/// The meters of all threads of one runtime.
#[derive(Debug, Default)]
pub(crate) struct ThreadMeters(Mutex<Vec<Arc<Mutex<ThreadMeter>>>>);

#[derive(Debug)]
struct ThreadMeter {
    kind: ThreadKind,
    awake_since: Option<Instant>,
    /// The usage since the last reading.
    usage: ThreadUsage,
    /// `None` if the kernel keeps no scheduler statistics, in which case the thread never counts as delayed.
    schedstat: Option<File>,
    delayed_total: Duration,
}

impl ThreadMeters {
    /// Records that this thread has tasks to run.
    pub(crate) fn on_unpark(&self) {
        METER.with(|meter| {
            meter.get_or_init(|| self.add(ThreadKind::current())).lock().awake_since = Some(Instant::now());
        });
    }

    fn add(&self, kind: ThreadKind) -> Arc<Mutex<ThreadMeter>> {
        let schedstat = File::open(SCHEDSTAT_PATH).ok();
        let delayed_total = schedstat.as_ref().and_then(read_cpu_wait).unwrap_or_default();
        let meter =
            ThreadMeter { kind, awake_since: None, usage: ThreadUsage::default(), schedstat, delayed_total };
        let meter = Arc::new(Mutex::new(meter));
        self.0.lock().push(Arc::clone(&meter));
        meter
    }

    /// Returns the usage since the last reading. The single thread always counts, because calls must not
    /// return to it while it is stuck. The pool counts only while it is active, since otherwise it runs no
    /// calls.
    pub(crate) fn read(&self, active: ThreadKind) -> ThreadUsage {
        let mut sum = ThreadUsage::default();
        let mut meters = self.0.lock();
        // A thread that has waited for the disk may exit.
        meters.retain(|meter| Arc::strong_count(meter) > 1);
        for meter in meters.iter() {
            let mut meter = meter.lock();
            let usage = meter.read();
            if meter.kind == ThreadKind::Single || active == ThreadKind::Pool {
                sum.awake += usage.awake;
                sum.in_long_polls += usage.in_long_polls;
                sum.delayed += usage.delayed;
            }
        }
        sum
    }
}

impl ThreadMeter {
    fn read(&mut self) -> ThreadUsage {
        let mut usage = std::mem::take(&mut self.usage);
        if let Some(awake_since) = &mut self.awake_since {
            let now = Instant::now();
            usage.awake += now - std::mem::replace(awake_since, now);
        }
        if !usage.awake.is_zero()
            && let Some(total) = self.schedstat.as_ref().and_then(read_cpu_wait)
        {
            usage.delayed = total.saturating_sub(std::mem::replace(&mut self.delayed_total, total));
        }
        usage
    }
}

/// Records that this thread is idle.
pub(crate) fn on_park() {
    with_current_meter(|meter| {
        if let Some(awake_since) = meter.awake_since.take() {
            meter.usage.awake += awake_since.elapsed();
        }
    });
}

/// Runs one poll, and records its duration if it is long. A poll within another one counts only once.
pub fn time_poll<T>(poll: impl FnOnce() -> T) -> T {
    if IS_TIMING.replace(true) {
        return poll();
    }
    let _timing = TimingGuard;
    let started = Instant::now();
    let poll_result = poll();
    let elapsed = started.elapsed();
    if elapsed >= LONG_POLL {
        with_current_meter(|meter| meter.usage.in_long_polls += elapsed);
    }
    poll_result
}

fn with_current_meter(change: impl FnOnce(&mut ThreadMeter)) {
    METER.with(|meter| meter.get().map(|meter| change(&mut meter.lock())));
}

fn read_cpu_wait(schedstat: &File) -> Option<Duration> {
    let mut line = [0; 64];
    let bytes_read = schedstat.read_at(&mut line, 0).ok()?;
    let nanoseconds = str::from_utf8(&line[..bytes_read]).ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(Duration::from_nanos(nanoseconds))
}
