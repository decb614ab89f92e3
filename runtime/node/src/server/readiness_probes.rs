//! Tracks the load balancers that probe the node's readiness. A node that is shutting down keeps serving
//! until each of them has noticed, because they send requests until then.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// Number of not-ready responses that each prober must receive. HAProxy needs three, and others need fewer.
const NOT_READY_THRESHOLD: u32 = 3;
/// A prober is considered gone after this many of its own intervals without a probe.
const INTERVALS_MAX: u32 = 2;
/// The time within which a prober that has probed only once is expected to probe again. Load balancers are
/// configured that way in `docs/operations/proxies.md`.
const FIRST_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// Extra allowance for timing jitter.
const JITTER_MAX: Duration = Duration::from_millis(500);
/// Maximum number of probers tracked. Any beyond this are not load balancers.
const PROBERS_MAX: usize = 256;

/// A prober's address and self-reported name. Several probers may share a machine.
type ProberId = (Option<IpAddr>, String);

#[derive(Debug)]
struct Prober {
    last: Instant,
    /// Time between the last two probes, once there have been two.
    interval: Option<Duration>,
    /// Number of consecutive responses that reported the shutdown.
    not_ready_count: u32,
}

/// The clients that probe this node's readiness.
#[derive(Debug, Default)]
pub struct ReadinessProbes(Mutex<HashMap<ProberId, Prober>>);

impl ReadinessProbes {
    /// Records a probe, and whether its response reports the shutdown.
    pub fn record(&self, name: ProberId, is_shutting_down: bool, now: Instant) {
        let mut probers = self.lock();
        if probers.len() >= PROBERS_MAX && !probers.contains_key(&name) {
            probers.retain(|_, prober| prober.is_active(now));
            if probers.len() >= PROBERS_MAX {
                return;
            }
        }
        let prober = match probers.entry(name) {
            Entry::Vacant(new) => new.insert(Prober { last: now, interval: None, not_ready_count: 0 }),
            Entry::Occupied(entry) => {
                let prober = entry.into_mut();
                prober.interval = Some(now.saturating_duration_since(prober.last));
                prober.last = now;
                prober
            }
        };
        prober.not_ready_count = if is_shutting_down { prober.not_ready_count + 1 } else { 0 };
    }

    /// Returns whether every active prober has received enough not-ready responses.
    pub fn all_notified(&self, now: Instant) -> bool {
        self.lock()
            .values()
            .all(|prober| prober.not_ready_count >= NOT_READY_THRESHOLD || !prober.is_active(now))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ProberId, Prober>> {
        self.0.lock()
    }
}

impl Prober {
    /// Returns whether the prober may still probe again.
    fn is_active(&self, now: Instant) -> bool {
        let next_within = self.interval.map_or(FIRST_INTERVAL_MAX, |interval| interval * INTERVALS_MAX);
        now.saturating_duration_since(self.last) <= next_within + JITTER_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_probers_need_three_responses() {
        let (probers, begin) = (ReadinessProbes::default(), Instant::now());
        let name = |name: &str| (None, name.to_owned());
        let time_at = |ms| begin + Duration::from_millis(ms);
        assert!(probers.all_notified(begin), "nobody has asked");
        for ms in [0, 2000, 4000] {
            probers.record(name("haproxy"), false, time_at(ms));
        }
        // A script that polls until the node is up, and then stops.
        probers.record(name("script"), false, time_at(3000));
        probers.record(name("script"), false, time_at(3050));
        assert!(!probers.all_notified(time_at(4100)));
        for (ms, enough) in [(6000, false), (8000, false), (10_000, true)] {
            probers.record(name("haproxy"), true, time_at(ms));
            assert_eq!(probers.all_notified(time_at(ms)), enough, "{ms}");
        }
        probers.record(name("another"), false, time_at(9000));
        probers.record(name("another"), false, time_at(10_000));
        assert!(
            !probers.all_notified(time_at(11_000)) && probers.all_notified(time_at(13_000)),
            "one that stops asking is forgotten"
        );
    }

    #[test]
    fn waits_for_new_prober() {
        let (probers, begin) = (ReadinessProbes::default(), Instant::now());
        let time_at = |ms| begin + Duration::from_millis(ms);
        probers.record((None, "caddy".to_owned()), false, begin);
        assert!(!probers.all_notified(time_at(3000)), "it may probe every three seconds");
        assert!(probers.all_notified(time_at(4000)), "stop waiting after a single probe");
    }
}
