//! A process-wide budget for the memory that calls hold outside their guests: changes that are not logged
//! yet, and the results of statements.
//!
//! A call reports its size on each tick. While the budget is used up, a growing call waits. One call at a
//! time may overdraw the budget, so that some call always finishes.
//!
//! Under overload, a plain queue would serve each call just before its deadline, and none would finish. A
//! call that has waited for half of its time therefore gives way to newer calls.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};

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

    /// Queues for the overdraft for at most `patience`, and then takes it only while the queue is empty.
    async fn acquire_overdraft(&self, patience: Duration) -> SemaphorePermit<'_> {
        if let Ok(Ok(permit)) = timeout(patience, self.overdraft.acquire()).await {
            return permit;
        }
        loop {
            let released = self.released.notified();
            if let Ok(permit) = self.overdraft.try_acquire() {
                return permit;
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

    /// Waits until the call may grow, or until its deadline.
    pub(crate) async fn wait(&self, deadline: Instant) {
        let patience = deadline.saturating_duration_since(Instant::now()) / 2;
        tokio::select! {
            biased;
            () = self.budget.wait_for_space() => {}
            permit = timeout_at(deadline, self.budget.acquire_overdraft(patience)) => {
                *self.overdraft.lock() = permit.ok();
            }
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

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn late_call_gives_way_to_newer_calls() {
        static BUDGET: Budget = Budget::new(0);
        let [first, newer] = [(); 2].map(|()| BufferLease::new(&BUDGET));
        assert!(first.grow_to(2 * SMALL_CALL_BYTES_MAX) && newer.grow_to(2 * SMALL_CALL_BYTES_MAX));
        first.wait(Instant::now() + TIMEOUT).await;
        let mut late = Box::pin(BUDGET.acquire_overdraft(Duration::ZERO));
        for _ in 0..2 {
            assert!(timeout(Duration::from_millis(5), &mut late).await.is_err());
        }
        tokio::join!(biased; newer.wait(Instant::now() + TIMEOUT), async { first.release() });
        assert!(newer.overdraft.lock().is_some());
        newer.release();
        assert!(timeout(TIMEOUT, late).await.is_ok());
    }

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
                    lease.wait(Instant::now() + TIMEOUT).await;
                }
                assert!(BUDGET.used_bytes.load(Ordering::Relaxed) <= (128 + CALLS + STEPS_MAX) * STEP);
                yield_now().await;
            }
        };
        JoinSet::from_iter((0..CALLS).map(call)).join_all().await;
        assert_eq!(BUDGET.used_bytes.load(Ordering::Relaxed), 0);
    }
}
