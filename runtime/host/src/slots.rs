//! Limits the number of instances in the process. Each instance needs several memory mappings, and the kernel
//! limits the mappings per process.
//!
//! At the kernel's limit, the node's next allocation or thread spawn would fail and crash it. Instances are
//! therefore counted across all hosts in the process, and rejected well before that point.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Mappings reserved per instance. Guests in C and Rust need up to seven; the rest is for the node itself.
const MAPPINGS_PER_INSTANCE: usize = 10;

/// The Linux default for `vm.max_map_count`.
const MAPPINGS_MAX_DEFAULT: usize = 65_530;

static SLOTS: SlotCounter = SlotCounter(AtomicUsize::new(0));

/// The number of slots in use.
#[derive(Debug)]
struct SlotCounter(AtomicUsize);

/// Returns the maximum number of handler instances in this process, derived from `vm.max_map_count`.
pub fn instances_max() -> usize {
    static MAX: OnceLock<usize> = OnceLock::new();
    *MAX.get_or_init(|| {
        let sysctl = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok();
        let mappings_max = sysctl.and_then(|text| text.trim().parse().ok()).unwrap_or(MAPPINGS_MAX_DEFAULT);
        (mappings_max / MAPPINGS_PER_INSTANCE).max(1)
    })
}

/// Returns whether less than an eighth of the slots is free. A guest's SQLite takes a second slot, so the
/// number of guests does not show this.
pub(crate) fn are_slots_low() -> bool {
    SLOTS.0.load(Ordering::Relaxed) > instances_max() - instances_max() / 8
}

/// Returns whether more than half of the slots are free.
pub(crate) fn has_spare_slots() -> bool {
    SLOTS.0.load(Ordering::Relaxed) < instances_max() / 2
}

/// The slot of one instance. It is released on drop.
#[derive(Debug)]
pub(crate) struct InstanceSlot(&'static SlotCounter);

impl InstanceSlot {
    /// Acquires a slot, or returns `None` if the process is at its limit.
    pub(crate) fn try_acquire() -> Option<InstanceSlot> {
        SLOTS.try_acquire(instances_max())
    }
}

impl SlotCounter {
    fn try_acquire(&'static self, max: usize) -> Option<InstanceSlot> {
        let increment = |used: usize| (used < max).then_some(used + 1);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).ok().map(|_| InstanceSlot(self))
    }
}

impl Drop for InstanceSlot {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_limited_and_released() {
        static COUNTER: SlotCounter = SlotCounter(AtomicUsize::new(0));
        let slots: Vec<InstanceSlot> = std::iter::from_fn(|| COUNTER.try_acquire(3)).collect();
        assert_eq!(slots.len(), 3);
        drop(slots);
        assert!(COUNTER.try_acquire(1).is_some());
    }
}
