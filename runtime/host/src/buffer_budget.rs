//! A process-wide budget for the memory that calls hold outside their guests: changes that are not logged
//! yet, and the results of statements.
//!
//! A call reports its size on each tick. While the budget is used up, a growing call waits. One call at a
//! time may overdraw the budget, so that some call always finishes.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// The budget is the guests' memory divided by this: two of the largest calls on a machine of 512 MiB.
const GUEST_MEMORY_DIVISOR: u64 = 8;
/// A call of up to this many bytes never waits. Its instance is larger than that.
const SMALL_CALL_BYTES_MAX: u64 = 128 << 10;

static PROCESS_BUDGET: Budget = Budget::new(u64::MAX);

struct Budget {
    used_bytes: AtomicU64,
    bytes_max: AtomicU64,
    overdraft: Semaphore,
    released: Notify,
}

/// One call's part of the budget, which is the most that it has held. It is released on drop.
pub(crate) struct BufferLease {
    budget: &'static Budget,
    bytes: AtomicU64,
    overdraft: Mutex<Option<SemaphorePermit<'static>>>,
}

pub(crate) fn set_from_guest_memory(bytes: u64) {
    PROCESS_BUDGET.bytes_max.store(bytes / GUEST_MEMORY_DIVISOR, Ordering::Relaxed);
}

impl Budget {
    const fn new(bytes_max: u64) -> Budget {
        Budget {
            used_bytes: AtomicU64::new(0),
            bytes_max: AtomicU64::new(bytes_max),
            overdraft: Semaphore::const_new(1),
            released: Notify::const_new(),
        }
    }

    fn is_exhausted(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) > self.bytes_max.load(Ordering::Relaxed)
    }

    async fn wait_for_space(&self) {
        loop {
            let released = self.released.notified();
            if !self.is_exhausted() {
                return;
            }
            released.await;
        }
    }
}

impl BufferLease {
    fn new(budget: &'static Budget) -> BufferLease {
        BufferLease { budget, bytes: AtomicU64::new(0), overdraft: Mutex::default() }
    }

    /// Records the call's size, and returns whether it must wait.
    pub(crate) fn grow_to(&self, bytes: u64) -> bool {
        if bytes <= SMALL_CALL_BYTES_MAX {
            return false;
        }
        let growth = bytes.saturating_sub(self.bytes.fetch_max(bytes, Ordering::Relaxed));
        self.budget.used_bytes.fetch_add(growth, Ordering::Relaxed);
        growth > 0 && self.budget.is_exhausted() && self.overdraft.lock().is_none()
    }

    pub(crate) async fn wait(&self) {
        tokio::select! {
            biased;
            () = self.budget.wait_for_space() => {}
            permit = self.budget.overdraft.acquire() => *self.overdraft.lock() = permit.ok(),
        }
    }

    pub(crate) fn release(&self) {
        if self.bytes.load(Ordering::Relaxed) > 0 {
            self.budget.used_bytes.fetch_sub(self.bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
            *self.overdraft.lock() = None;
            self.budget.released.notify_waiters();
        }
    }
}

impl Default for BufferLease {
    fn default() -> BufferLease {
        BufferLease::new(&PROCESS_BUDGET)
    }
}

impl Drop for BufferLease {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn all_calls_finish_within_the_budget() {
        const STEP: u64 = 2 * SMALL_CALL_BYTES_MAX;
        const CALLS: u64 = 64;
        const STEPS_MAX: u64 = 100;
        static BUDGET: Budget = Budget::new(128 * STEP);
        let call = |number: u64| async move {
            let lease = BufferLease::new(&BUDGET);
            for step in 1..=number * 37 % STEPS_MAX {
                if lease.grow_to(step * STEP) {
                    lease.wait().await;
                }
                assert!(BUDGET.used_bytes.load(Ordering::Relaxed) <= (128 + CALLS + STEPS_MAX) * STEP);
                yield_now().await;
            }
        };
        JoinSet::from_iter((0..CALLS).map(call)).join_all().await;
        assert_eq!(BUDGET.used_bytes.load(Ordering::Relaxed), 0);
    }
}
