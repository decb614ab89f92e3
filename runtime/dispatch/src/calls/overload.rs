//! Decides when waiting calls are shed.
//!
//! A queue is *overloaded* if it keeps growing. Its oldest calls are then refused, so that the others are
//! answered while their callers still wait. A long queue alone is no overload: a burst drains, and so many
//! callers that each wait for their reply cannot make it grow.
//!
//! Only calls that are *late* count, so a call that starts promptly costs nothing here.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::problem::{Code, Problem};

/// The wait after which a call is late, and the interval at which it then checks its queues.
const LATE_AFTER: Duration = Duration::from_millis(250);
/// The wait after which an overloaded queue sheds a call, for each minute of the call's timeout.
const SHED_AFTER_MIN: Duration = Duration::from_secs(1);
/// The interval at which a queue's length is compared.
const WINDOW: Duration = Duration::from_millis(500);
/// The time for which a queue must keep growing. A shorter surge is a burst.
const GROWTH_TIME_MIN: Duration = Duration::from_millis(1500);
/// The number of calls by which it must have grown, since a few callers behind one slow call are no overload.
const GROWTH_MIN: usize = 16;
/// The most late calls of one object that count for its workload, which one hot object must not overload.
/// A smaller number would hide the workload's growth before any object's own queue shows it.
const COUNTED_PER_OBJECT_MAX: usize = GROWTH_MIN - 1;
/// The time for which a queue stays overloaded after it last grew or shed a call.
pub const OVERLOAD_LINGER: Duration = Duration::from_secs(1);

/// The header with which a gateway's node tells the owner that it refuses requests. It thereby keeps the
/// owner's queue from growing. The value is the name of a [`Scope`].
const OVERLOAD_HEADER: &str = "shardloom-overload";

/// The queue that is overloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The calls of one object.
    Object,
    /// The calls of one workload, which share its permits and the CPUs.
    Workload,
}

impl Scope {
    fn name(self) -> &'static str {
        match self {
            Scope::Object => "object",
            Scope::Workload => "workload",
        }
    }

    /// Returns the error for a call that this queue has shed.
    pub fn refusal(self) -> Problem {
        let message = format!("calls to this {} arrive faster than they finish", self.name());
        Problem { limit: Some("queue_age"), ..Problem::new(Code::Overloaded, message) }
    }

    pub fn header(self) -> (String, String) {
        (OVERLOAD_HEADER.to_owned(), self.name().to_owned())
    }

    pub fn from_headers(headers: &[(String, String)]) -> Option<Scope> {
        let (_, value) = headers.iter().find(|(name, _)| name == OVERLOAD_HEADER)?;
        [Scope::Object, Scope::Workload].into_iter().find(|scope| scope.name() == value)
    }
}

/// A call that waits in a queue.
pub struct QueuedCall<'a> {
    pub workload: &'a str,
    /// The name of the queue within the workload.
    pub object: &'a str,
    /// The queue that the call's gateway has found to be overloaded.
    pub reported: Option<Scope>,
    pub queued_at: Instant,
    pub deadline: Instant,
}

/// The growth of one queue.
#[derive(Debug)]
struct QueueMeter {
    /// The late entries, and those that were refused because the queue was full.
    demand: usize,
    /// The start of the current window, and the demand at that time.
    window: (Instant, usize),
    /// The same for the current series of windows in which the demand has grown.
    growth: (Instant, usize),
    overloaded_until: Instant,
}

impl QueueMeter {
    fn new(now: Instant) -> QueueMeter {
        QueueMeter { demand: 0, window: (now, 0), growth: (now, 0), overloaded_until: now }
    }

    fn mark_overloaded(&mut self, now: Instant) {
        self.overloaded_until = now + OVERLOAD_LINGER;
    }

    /// Returns whether a call that has waited long enough is shed. Shedding prolongs the overload.
    fn sheds(&mut self, is_old: bool, now: Instant) -> bool {
        if now >= self.window.0 + WINDOW {
            if self.demand <= self.window.1 {
                self.growth = (now, self.demand);
            } else if now >= self.growth.0 + GROWTH_TIME_MIN && self.demand >= self.growth.1 + GROWTH_MIN {
                self.mark_overloaded(now);
            }
            self.window = (now, self.demand);
        }
        let sheds = is_old && now < self.overloaded_until;
        if sheds {
            self.mark_overloaded(now);
        }
        sheds
    }
}

#[derive(Debug)]
struct WorkloadQueues {
    meter: QueueMeter,
    /// The number of late calls of each object that has any, and its meter.
    objects: HashMap<String, (usize, QueueMeter)>,
}

/// The queues of this node that have late calls.
#[derive(Debug, Default)]
pub struct Overload(Mutex<HashMap<String, WorkloadQueues>>);

/// Counts a call as late until it is dropped.
#[derive(Debug)]
struct LateCall<'a> {
    overload: &'a Overload,
    workload: &'a str,
    object: &'a str,
}

impl Overload {
    /// Returns the queue that sheds a call, or `None` once the call has left its queue.
    pub async fn watch(&self, call: QueuedCall<'_>, is_queued: impl Fn() -> bool) -> Option<Scope> {
        let old_at = call.queued_at + SHED_AFTER_MIN.max((call.deadline - call.queued_at) / 60);
        let mut late = None;
        loop {
            sleep(LATE_AFTER).await;
            if !is_queued() {
                return None;
            }
            let now = Instant::now();
            let late = late.get_or_insert_with(|| self.add(call.workload, call.object, call.reported, now));
            if let Some(scope) = late.check(now >= old_at, now) {
                return Some(scope);
            }
        }
    }

    fn add<'a>(
        &'a self,
        workload: &'a str,
        object: &'a str,
        reported: Option<Scope>,
        now: Instant,
    ) -> LateCall<'a> {
        let mut workloads = self.0.lock();
        let new_queues = || WorkloadQueues { meter: QueueMeter::new(now), objects: HashMap::new() };
        let queues = workloads.entry(workload.to_owned()).or_insert_with(new_queues);
        let (late_count, meter) =
            queues.objects.entry(object.to_owned()).or_insert((0, QueueMeter::new(now)));
        queues.meter.demand += usize::from(*late_count < COUNTED_PER_OBJECT_MAX);
        *late_count += 1;
        meter.demand += 1;
        match reported {
            Some(Scope::Object) => meter.mark_overloaded(now),
            Some(Scope::Workload) => queues.meter.mark_overloaded(now),
            None => {}
        }
        LateCall { overload: self, workload, object }
    }

    /// Records that an object's queue was too long for a call.
    pub fn record_refusal(&self, workload: &str, object: &str) {
        if let Some((_, meter)) = self.0.lock().get_mut(workload).and_then(|it| it.objects.get_mut(object)) {
            meter.demand += 1;
        }
    }
}

impl LateCall<'_> {
    /// Returns the queue that sheds the call, if any. `is_old` says whether it has waited long enough.
    fn check(&self, is_old: bool, now: Instant) -> Option<Scope> {
        let mut workloads = self.overload.0.lock();
        let queues = workloads.get_mut(self.workload)?;
        if queues.objects.get_mut(self.object)?.1.sheds(is_old, now) {
            return Some(Scope::Object);
        }
        queues.meter.sheds(is_old, now).then_some(Scope::Workload)
    }
}

impl Drop for LateCall<'_> {
    fn drop(&mut self) {
        let mut workloads = self.overload.0.lock();
        let Some(queues) = workloads.get_mut(self.workload) else { return };
        let Some((late_count, meter)) = queues.objects.get_mut(self.object) else { return };
        *late_count -= 1;
        meter.demand -= 1;
        queues.meter.demand -= usize::from(*late_count < COUNTED_PER_OBJECT_MAX);
        if *late_count == 0 {
            queues.objects.remove(self.object);
        }
        if queues.objects.is_empty() {
            workloads.remove(self.workload);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    const STEP: Duration = Duration::from_millis(10);

    fn object_counts() -> impl Strategy<Value = u32> {
        prop::sample::select(&[1, 3, 20, 100, 500, 10_000][..])
    }

    /// Runs a queue that starts one call per step, for 30 s. `arrivals` gets the step and the queue's length.
    /// Returns the step and the wait of each call that started, and the number of shed calls.
    fn simulate(objects: u32, arrivals: impl Fn(u32, usize) -> usize) -> (Vec<(u32, Duration)>, usize) {
        let names = Vec::from_iter((0..10_000).map(|number| (number % objects).to_string()));
        let mut names = names.iter().cycle();
        let overload = Overload::default();
        let start = Instant::now();
        let mut queue = VecDeque::new();
        let mut started = Vec::new();
        let mut shed_count = 0;
        for step in 0..3000 {
            let now = start + STEP * step;
            for name in names.by_ref().take(arrivals(step, queue.len())) {
                queue.push_back((step, name, None));
            }
            queue.retain_mut(|(arrival, name, late)| {
                let waited = STEP * (step - *arrival);
                if waited.is_zero() || !waited.as_millis().is_multiple_of(LATE_AFTER.as_millis()) {
                    return true;
                }
                let late = late.get_or_insert_with(|| overload.add("w", name, None, now));
                let is_shed = late.check(waited >= SHED_AFTER_MIN, now).is_some();
                shed_count += usize::from(is_shed);
                !is_shed
            });
            started.extend(queue.pop_front().map(|(arrival, ..)| (step, STEP * (step - arrival))));
        }
        drop(queue);
        assert!(overload.0.lock().is_empty());
        (started, shed_count)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn overload_keeps_waits_short_and_ends(objects in object_counts(), factor in 2..12_usize) {
            let (started, _) = simulate(objects, |step, _| if step < 1000 { factor } else { step as usize % 2 });
            prop_assert!(started.iter().filter(|(step, _)| *step < 1000).count() == 1000);
            prop_assert!(started.iter().all(|(_, waited)| waited.as_secs() < 2));
            prop_assert!(started.iter().all(|(step, waited)| *step < 1400 || *waited < LATE_AFTER));
        }

        #[test]
        fn bursts_and_waiting_callers_are_not_shed(objects in object_counts(), calls in 1..900_usize, steps in 1..90_u32) {
            let burst = |step, _| if step < steps { calls.div_ceil(steps as usize) } else { 0 };
            prop_assert_eq!(simulate(objects, burst).1, 0);
            prop_assert_eq!(simulate(objects, |_, length| calls - length).1, 0);
        }
    }
}
