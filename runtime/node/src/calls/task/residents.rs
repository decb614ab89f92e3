//! The idle instances of resident objects. Each has only ever run its own object.
//!
//! An instance's memory caches its object's state, so it may be reused only if the instance itself made every
//! change to the object's values, and all of its changes were logged. Three rules ensure that:
//!
//! 1. A call takes the instance out, and puts it back only after logging all that the guest did.
//! 2. A call that changes values without the guest removes the instance.
//! 3. Any other change implies a new [`Residency`], which no stored instance matches.
//!
//! Expiry is the exception: the guest chose the TTL, and its copy of an expired value stays in memory.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;

use super::instances::{EVICTION_DIVISOR, IDLE_TIMEOUT};

/// The conditions under which an instance was created. `S` is the handle to the shard's state.
#[derive(Debug)]
pub struct Residency<S> {
    /// A new epoch, a restore and a deletion each replace the handle.
    state: Weak<S>,
    /// The workload's activation. A canary that was rolled back leaves the version as it was, but not this.
    activation: u64,
}

impl<S> Residency<S> {
    pub fn new(state: &Arc<S>, activation: u64) -> Residency<S> {
        Residency { state: Arc::downgrade(state), activation }
    }
}

#[derive(Debug)]
struct Resident<I, S> {
    instance: I,
    residency: Residency<S>,
    idle_since: Instant,
}

/// One workload's instances by key.
type WorkloadResidents<I, S> = HashMap<String, Resident<I, S>>;

/// This node's idle resident instances by workload. Dropping an instance is slow, so all methods do that
/// after they unlock.
#[derive(Debug)]
pub struct Residents<I, S> {
    workloads: Mutex<HashMap<String, WorkloadResidents<I, S>>>,
    instances_max: usize,
}

impl<I, S> Residents<I, S> {
    pub fn new(instances_max: usize) -> Residents<I, S> {
        Residents { workloads: Mutex::default(), instances_max }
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

    /// Stores an object's instance until its next call. Returns the number of instances evicted for it.
    pub fn put(&self, workload: &str, key: &str, instance: I, residency: Residency<S>) -> usize {
        let evicted_count = if self.count() >= self.instances_max { self.evict(EVICTION_DIVISOR) } else { 0 };
        let resident = Resident { instance, residency, idle_since: Instant::now() };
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
    pub fn prune(&self, activation_of: impl Fn(&str) -> Option<u64>) {
        self.drop_matching(|workload, Resident { residency, idle_since, .. }| {
            idle_since.elapsed() >= IDLE_TIMEOUT
                || residency.state.strong_count() == 0
                || activation_of(workload).is_none_or(|activation| activation > residency.activation)
        });
    }

    /// Drops the least recently used `1 / divisor` of the instances. Returns the number dropped.
    pub fn evict(&self, divisor: usize) -> usize {
        let mut times: Vec<Instant> = self
            .workloads
            .lock()
            .values()
            .flat_map(HashMap::values)
            .map(|resident| resident.idle_since)
            .collect();
        let Some(last) = times.len().div_ceil(divisor).checked_sub(1) else { return 0 };
        let newest_evicted = *times.select_nth_unstable(last).1;
        self.drop_matching(|_, resident| resident.idle_since <= newest_evicted)
    }

    fn drop_matching(&self, matches: impl Fn(&str, &Resident<I, S>) -> bool) -> usize {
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
            residents.put("w", "a", 'i', Residency::new(&state, 1));
            assert_eq!(residents.take("w", key, &Residency::new(current, activation)).is_some(), is_taken);
            assert_eq!(residents.count(), usize::from(key != "a"));
        }
    }

    #[test]
    fn evicts_oldest_and_prunes_outdated() {
        let (residents, state, old_state) = (Residents::new(9), Arc::new(0), Arc::new(0));
        for (key, state, activation) in
            [("a", &state, 2), ("b", &state, 2), ("c", &state, 1), ("d", &old_state, 2)]
        {
            let previous = Instant::now();
            while Instant::now() == previous {}
            residents.put("w", key, key, Residency::new(state, activation));
        }
        drop(old_state);
        assert_eq!(residents.evict(4), 1);
        residents.prune(|_| Some(2));
        assert_eq!((residents.take("w", "b", &Residency::new(&state, 2)), residents.count()), (Some("b"), 0));
    }
}
