//! The idle instances of resident objects, and those that have left the pool for one object.
//!
//! An instance's memory caches its object's state, so it may be reused only if the instance itself made every
//! change to the object's values, and all of its changes were logged. Three rules ensure that:
//!
//! 1. A call takes the instance out, and puts it back only after logging all that the guest did, or after
//!    restoring the memory from before the call.
//! 2. A call that changes values without the guest removes the instance.
//! 3. Any other change implies a new [`Residency`], which no stored instance matches.
//!
//! Expiry is the exception: the guest chose the TTL, and its copy of an expired value stays in memory.
//!
//! An instance with pending timeouts may have changes that it has acknowledged but not saved. It is never
//! dropped here while its state exists. It is marked as evicted instead, and then [flushed](flush_call).

pub mod flush_call;
pub mod last_call;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use shardloom_cluster::shards::flush_holds::FlushHold;

use super::instances::{EVICTION_DIVISOR, IDLE_TIMEOUT};
use crate::view::Workload;

/// Identifies the last changes to a workload that outdate its instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Activation {
    /// The index of the last change of version. A canary that was rolled back leaves the version as it was,
    /// but not this.
    index: u64,
    /// Identifies the secrets. These values have no order.
    secrets: u64,
}

impl Activation {
    pub fn of(workload: &Workload) -> Activation {
        Activation { index: workload.activation, secrets: workload.secrets.changed }
    }

    /// Returns whether an instance of the other activation is outdated.
    pub fn supersedes(self, other: Activation) -> bool {
        self.index >= other.index && self != other
    }
}

/// The conditions under which an instance was created. `S` is the handle to the shard's state.
#[derive(Debug)]
pub struct Residency<S> {
    /// A new epoch, a restore and a deletion each replace the handle.
    state: Weak<S>,
    activation: Activation,
}

impl<S> Residency<S> {
    pub fn new(state: &Arc<S>, activation: Activation) -> Residency<S> {
        Residency { state: Arc::downgrade(state), activation }
    }
}

/// The pending timeouts of an instance.
#[derive(Debug)]
pub struct PendingTimeouts {
    pub _hold: FlushHold,
    /// Whether the instance must be flushed before anything else runs on it.
    pub is_evicted: bool,
}

/// An object whose idle instance has pending timeouts.
#[derive(Debug)]
pub struct PendingObject<S> {
    pub workload: String,
    pub key: String,
    pub state: Arc<S>,
}

#[derive(Debug)]
struct Resident<I, S> {
    instance: I,
    residency: Residency<S>,
    idle_since: Instant,
    timeouts: Option<PendingTimeouts>,
}

impl<I, S> Resident<I, S> {
    /// Returns whether the instance may be dropped now. If not, marks it for a flush.
    fn evict(&mut self) -> bool {
        self.timeouts.as_mut().map(|timeouts| timeouts.is_evicted = true).is_none()
    }

    /// Instances without pending timeouts go first. Those that are already evicted still count, so that a
    /// series of evictions does not take more while they wait for their flush.
    fn eviction_order(&self) -> (bool, Instant) {
        (self.timeouts.as_ref().is_some_and(|timeouts| !timeouts.is_evicted), self.idle_since)
    }
}

/// One workload's instances by key.
type WorkloadResidents<I, S> = HashMap<String, Resident<I, S>>;

/// This node's idle resident instances by workload. Dropping an instance is slow, so all methods do that
/// after they unlock.
#[derive(Debug)]
pub struct Residents<I, S> {
    workloads: Mutex<HashMap<String, WorkloadResidents<I, S>>>,
    instances_max: usize,
    /// Whether any instance has ever had timeouts. Until then, calls take no lock to check for a flush.
    has_had_timeouts: AtomicBool,
}

impl<I, S> Residents<I, S> {
    pub fn new(instances_max: usize) -> Residents<I, S> {
        Residents { workloads: Mutex::default(), instances_max, has_had_timeouts: AtomicBool::new(false) }
    }

    pub fn record_timeouts(&self) {
        self.has_had_timeouts.store(true, Ordering::Relaxed);
    }

    pub fn has_had_timeouts(&self) -> bool {
        self.has_had_timeouts.load(Ordering::Relaxed)
    }

    /// Takes an object's instance. It is dropped instead if it has another residency.
    pub fn take(&self, workload: &str, key: &str, current: &Residency<S>) -> Option<I> {
        let Resident { instance, residency, .. } = self.workloads.lock().get_mut(workload)?.remove(key)?;
        (residency.state.ptr_eq(&current.state) && residency.activation == current.activation)
            .then_some(instance)
    }

    /// Drops an object's instance.
    pub fn remove(&self, workload: &str, key: &str) {
        let resident = self.workloads.lock().get_mut(workload).and_then(|residents| residents.remove(key));
        drop(resident);
    }

    /// Takes an object's instance if it has pending timeouts, whatever its activation. It is dropped instead
    /// if its state was replaced.
    pub fn take_pending(&self, workload: &str, key: &str, state: &Arc<S>) -> Option<I> {
        let mut workloads = self.workloads.lock();
        let residents = workloads.get_mut(workload)?;
        residents.get(key)?.timeouts.as_ref()?;
        let Resident { instance, residency, .. } = residents.remove(key)?;
        drop(workloads);
        residency.state.ptr_eq(&Arc::downgrade(state)).then_some(instance)
    }

    /// Returns whether an object's instance must be flushed before a call with this activation. `drops` says
    /// whether the call would drop it in any case.
    pub fn awaits_flush(&self, workload: &str, key: &str, activation: Activation, drops: bool) -> bool {
        let mut workloads = self.workloads.lock();
        let resident = workloads.get_mut(workload).and_then(|residents| residents.get_mut(key));
        let Some(Resident { timeouts: Some(timeouts), residency, .. }) = resident else { return false };
        timeouts.is_evicted |= drops || residency.activation != activation;
        timeouts.is_evicted
    }

    /// Lists the objects with pending timeouts that are evicted, or that `is_due` selects by their workload,
    /// state and activation.
    pub fn due_for_flush(&self, is_due: impl Fn(&str, &S, Activation) -> bool) -> Vec<PendingObject<S>> {
        let mut due = Vec::new();
        for (workload, residents) in &*self.workloads.lock() {
            for (key, Resident { timeouts, residency, .. }) in residents {
                if let Some(timeouts) = timeouts
                    && let Some(state) = residency.state.upgrade()
                    && (timeouts.is_evicted || is_due(workload, &state, residency.activation))
                {
                    due.push(PendingObject { workload: workload.clone(), key: key.clone(), state });
                }
            }
        }
        due
    }

    /// Stores an object's instance until its next call. Returns the number of instances evicted for it.
    pub fn put(
        &self,
        workload: &str,
        key: &str,
        instance: I,
        residency: Residency<S>,
        timeouts: Option<PendingTimeouts>,
    ) -> usize {
        let evicted_count = if self.count() >= self.instances_max { self.evict(EVICTION_DIVISOR) } else { 0 };
        let resident = Resident { instance, residency, idle_since: Instant::now(), timeouts };
        let replaced =
            self.workloads.lock().entry(workload.to_owned()).or_default().insert(key.to_owned(), resident);
        drop(replaced);
        evicted_count
    }

    /// Returns the number of stored instances.
    pub fn count(&self) -> usize {
        self.workloads.lock().values().map(HashMap::len).sum()
    }

    /// Drops the instances that have been idle for long, or that can no longer be taken. `activation_of`
    /// returns the activation of a deployed workload.
    pub fn prune(&self, activation_of: impl Fn(&str) -> Option<Activation>) {
        self.drop_matching(|workload, resident| {
            let has_state = resident.residency.state.strong_count() > 0;
            let Some(activation) = activation_of(workload).filter(|_| has_state) else { return true };
            (resident.idle_since.elapsed() >= IDLE_TIMEOUT
                || activation.supersedes(resident.residency.activation))
                && resident.evict()
        });
    }

    /// Adds the time at which each instance without timeouts became idle.
    pub fn list_idle(&self, times: &mut Vec<Instant>) {
        let workloads = self.workloads.lock();
        let residents = workloads.values().flat_map(HashMap::values);
        times.extend(residents.filter(|it| it.timeouts.is_none()).map(|it| it.idle_since));
    }

    /// Drops the instances without timeouts that became idle at or before `time`. Returns the number dropped.
    pub fn drop_until(&self, time: Instant) -> usize {
        self.drop_matching(|_, resident| resident.timeouts.is_none() && resident.idle_since <= time)
    }

    /// Drops the instances whose timeouts can no longer run, because their state is gone or `is_lost` selects
    /// it. Their holds would delay later changes.
    pub fn drop_lost_timeouts(&self, is_lost: impl Fn(&S) -> bool) {
        self.drop_matching(|_, Resident { timeouts, residency, .. }| {
            timeouts.is_some() && residency.state.upgrade().is_none_or(|state| is_lost(&state))
        });
    }

    /// Evicts `1 / divisor` of the instances, the least recently used first. Returns the number dropped.
    pub fn evict(&self, divisor: usize) -> usize {
        let mut order: Vec<_> =
            self.workloads.lock().values().flat_map(HashMap::values).map(Resident::eviction_order).collect();
        let Some(last) = order.len().div_ceil(divisor).checked_sub(1) else { return 0 };
        let last_evicted = *order.select_nth_unstable(last).1;
        self.drop_matching(|_, resident| resident.eviction_order() <= last_evicted && resident.evict())
    }

    fn drop_matching(&self, matches: impl Fn(&str, &mut Resident<I, S>) -> bool) -> usize {
        let mut removed = Vec::new();
        self.workloads.lock().retain(|workload, residents| {
            removed.extend(residents.extract_if(|_, resident| matches(workload, resident)));
            !residents.is_empty()
        });
        removed.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> Activation {
        Activation { index, secrets: 0 }
    }

    #[test]
    fn instance_is_taken_only_under_its_residency() {
        let (residents, state, other_state) = (Residents::new(9), Arc::new(0), Arc::new(0));
        let cases = [
            ("a", &state, 1, true),
            ("b", &state, 1, false),
            ("a", &state, 2, false),
            ("a", &other_state, 1, false),
        ];
        for (key, current, activation, is_taken) in cases {
            residents.put("w", "a", 'i', Residency::new(&state, at(1)), None);
            assert_eq!(
                residents.take("w", key, &Residency::new(current, at(activation))).is_some(),
                is_taken
            );
            assert_eq!(residents.count(), usize::from(key != "a"));
        }
    }

    #[test]
    fn instance_with_timeouts_goes_last_and_waits_for_its_flush() {
        let (residents, state) = (Residents::new(9), Arc::new(0));
        let timeouts = PendingTimeouts { _hold: FlushHold::default(), is_evicted: false };
        residents.put("w", "unsaved", 'u', Residency::new(&state, at(1)), Some(timeouts));
        residents.put("w", "saved", 's', Residency::new(&state, at(1)), None);
        let due_count = || residents.due_for_flush(|_, _, _| false).len();
        assert_eq!((residents.evict(2), due_count()), (1, 0));
        assert!(!residents.awaits_flush("w", "unsaved", at(1), false));
        assert_eq!((residents.evict(2), due_count()), (0, 1));
        residents.prune(|_| Some(at(2)));
        assert!(residents.awaits_flush("w", "unsaved", at(1), false));
        assert_eq!((residents.take_pending("w", "unsaved", &state), residents.count()), (Some('u'), 0));
    }

    #[test]
    fn deploy_supersedes_whatever_the_secrets_are() {
        let inherited = |index| Activation { index, secrets: u64::MAX };
        assert!(inherited(2).supersedes(inherited(1)) && at(1).supersedes(inherited(1)));
        assert!(!at(1).supersedes(at(1)) && !at(1).supersedes(at(2)));
    }

    #[test]
    fn evicts_oldest_and_prunes_outdated() {
        let (residents, state, old_state) = (Residents::new(9), Arc::new(0), Arc::new(0));
        for (key, state, activation) in
            [("a", &state, 2), ("b", &state, 2), ("c", &state, 1), ("d", &old_state, 2)]
        {
            let previous = Instant::now();
            while Instant::now() == previous {}
            residents.put("w", key, key, Residency::new(state, at(activation)), None);
        }
        drop(old_state);
        assert_eq!(residents.evict(4), 1);
        residents.prune(|_| Some(at(2)));
        assert_eq!(
            (residents.take("w", "b", &Residency::new(&state, at(2))), residents.count()),
            (Some("b"), 0)
        );
    }
}
