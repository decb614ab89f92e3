//! How the threads of calls spend their time.

use std::cell::OnceCell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::need::Spent;
use crate::side::Side;

/// A poll is long from here on: it takes as much as twenty small calls do.
const LONG_POLL: Duration = Duration::from_micros(500);
/// Three numbers for the thread that opens it. The second is how long it has waited for a processor, in nanoseconds.
const SCHEDULER_FIGURES: &str = "/proc/thread-self/schedstat";

thread_local! {
    static METER: OnceCell<Arc<Mutex<Meter>>> = const { OnceCell::new() };
}

/// The meters of all threads of one runtime.
#[derive(Debug, Default)]
pub(crate) struct Meters(Mutex<Vec<Arc<Mutex<Meter>>>>);

#[derive(Debug)]
struct Meter {
    side: Side,
    awake_since: Option<Instant>,
    /// Since it was last read.
    spent: Spent,
    /// None where the kernel keeps no figures: then the thread never counts as delayed.
    scheduler: Option<File>,
    delayed_in_all: Duration,
}

impl Meters {
    /// Notes that this thread has tasks to run.
    pub(crate) fn wake(&self) {
        METER.with(|meter| {
            lock(meter.get_or_init(|| self.add(Side::here()))).awake_since = Some(Instant::now());
        });
    }

    fn add(&self, side: Side) -> Arc<Mutex<Meter>> {
        let scheduler = File::open(SCHEDULER_FIGURES).ok();
        let delayed_in_all = scheduler.as_ref().and_then(delayed).unwrap_or_default();
        let meter = Meter { side, awake_since: None, spent: Spent::default(), scheduler, delayed_in_all };
        let meter = Arc::new(Mutex::new(meter));
        lock(&self.0).push(Arc::clone(&meter));
        meter
    }

    /// What was spent since the last reading. The single thread always counts: calls must not return to it while it is
    /// stuck. The pool counts while it is in use: else it has other work alone.
    pub(crate) fn read(&self, in_use: Side) -> Spent {
        let mut sum = Spent::default();
        for meter in lock(&self.0).iter() {
            let mut meter = lock(meter);
            let spent = meter.read();
            if meter.side == Side::Single || in_use == Side::Pool {
                sum.awake += spent.awake;
                sum.in_long_polls += spent.in_long_polls;
                sum.delayed += spent.delayed;
            }
        }
        sum
    }
}

impl Meter {
    fn read(&mut self) -> Spent {
        let mut spent = std::mem::take(&mut self.spent);
        if let Some(since) = &mut self.awake_since {
            let now = Instant::now();
            spent.awake += now - std::mem::replace(since, now);
        }
        if !spent.awake.is_zero()
            && let Some(in_all) = self.scheduler.as_ref().and_then(delayed)
        {
            spent.delayed = in_all.saturating_sub(std::mem::replace(&mut self.delayed_in_all, in_all));
        }
        spent
    }
}

/// Notes that this thread has nothing to do.
pub(crate) fn rest() {
    with_own(|meter| {
        if let Some(since) = meter.awake_since.take() {
            meter.spent.awake += since.elapsed();
        }
    });
}

/// Makes one poll, and notes it if it takes long.
pub(crate) fn time<T>(poll: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let polled = poll();
    let took = begun.elapsed();
    if took >= LONG_POLL {
        with_own(|meter| meter.spent.in_long_polls += took);
    }
    polled
}

fn with_own(change: impl FnOnce(&mut Meter)) {
    METER.with(|meter| meter.get().map(|meter| change(&mut lock(meter))));
}

fn delayed(scheduler: &File) -> Option<Duration> {
    let mut line = [0; 64];
    let read = scheduler.read_at(&mut line, 0).ok()?;
    let nanoseconds = str::from_utf8(&line[..read]).ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(Duration::from_nanos(nanoseconds))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
