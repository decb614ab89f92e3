//! Counts each workload's calls that a tick has interrupted, and that wait for a CPU. More of them would only
//! make all slower, so the node holds back the workload's next calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::scheduler::parallelism;

/// The calls per CPU at which a workload is saturated. Calls of 20 ms then take a third of a second.
const CALLS_PER_CPU_MAX: usize = 16;
/// The CPU time after which a call no longer counts, so that a few endless loops do not stop their workload.
const COUNTED_TIME_MAX: Duration = Duration::from_millis(100);

static TOTAL: AtomicUsize = AtomicUsize::new(0);
static BY_WORKLOAD: Mutex<BTreeMap<Arc<str>, usize>> = Mutex::new(BTreeMap::new());

/// Returns whether so many of a workload's calls wait for a CPU that no other should start.
pub fn is_cpu_saturated(workload: &str) -> bool {
    let total = TOTAL.load(Ordering::Relaxed);
    total >= CALLS_PER_CPU_MAX
        && BY_WORKLOAD.lock().get(workload).is_some_and(|count| *count >= CALLS_PER_CPU_MAX * parallelism())
}

/// Counts a call until it is dropped.
pub(crate) struct PreemptedCall(Arc<str>);

impl PreemptedCall {
    pub(crate) fn new(workload: &Arc<str>, used: Duration) -> Option<PreemptedCall> {
        if used >= COUNTED_TIME_MAX {
            return None;
        }
        TOTAL.fetch_add(1, Ordering::Relaxed);
        *BY_WORKLOAD.lock().entry(Arc::clone(workload)).or_default() += 1;
        Some(PreemptedCall(Arc::clone(workload)))
    }
}

impl Drop for PreemptedCall {
    fn drop(&mut self) {
        TOTAL.fetch_sub(1, Ordering::Relaxed);
        let mut counts = BY_WORKLOAD.lock();
        match counts.get_mut(&self.0) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(&self.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_calls_saturate_and_only_their_workload() {
        let name = Arc::from("saturating");
        let start = |used| {
            Vec::from_iter((0..CALLS_PER_CPU_MAX * parallelism()).map(|_| PreemptedCall::new(&name, used)))
        };
        let _loops = start(COUNTED_TIME_MAX);
        assert!(!is_cpu_saturated(&name));
        let mut calls = start(Duration::ZERO);
        assert!(is_cpu_saturated(&name) && !is_cpu_saturated("other"));
        calls.pop();
        assert!(!is_cpu_saturated(&name));
    }
}
