//! Schedules CPU-bound guests.
//!
//! Most calls finish within a few ticks and never wait here. Longer calls need a permit, and there is one
//! permit per CPU. A call holds its permit until its time slice ends or it waits for something. Guests can
//! therefore use the whole machine, but never more threads than there are CPUs. The process should have one
//! more thread for all other work.
//!
//! Permits alternate between calls that have not had one yet, in FIFO order, and the waiting call that got
//! its first permit earliest. A call that needs only one time slice therefore does not wait behind calls that
//! need many. Under overload, the oldest calls still finish in time, instead of all calls finishing late.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// The length of a time slice when other calls are waiting. Most CPU-bound calls finish within one slice. If
/// slices were as short as ticks, these calls would all finish late, at the same time.
const TIME_SLICE_MAX: Duration = Duration::from_millis(250);

/// The scheduler that all hosts in this process share.
static SCHEDULER: LazyLock<Scheduler> =
    LazyLock::new(|| Scheduler(Mutex::new(WaitQueue::new(parallelism()))));

/// Returns the number of CPU-bound guests that may run concurrently in this process, which is one per CPU.
pub fn parallelism() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Hands out permits to CPU-bound calls.
struct Scheduler(Mutex<WaitQueue<CpuPermit>>);

/// The free permits and the waiting calls, in the order in which they are served.
#[derive(Debug)]
struct WaitQueue<T> {
    free: usize,
    /// Calls that have not had a permit yet.
    new: VecDeque<oneshot::Sender<T>>,
    /// All other calls, ordered by when they got their first permit.
    started: BTreeMap<u64, oneshot::Sender<T>>,
    /// Whether the next permit goes to a call in `started`.
    prefer_started: bool,
}

/// The right to use a CPU. Dropping it passes it to the next waiter.
#[derive(Debug)]
struct CpuPermit {
    acquired_at: Instant,
}

impl Drop for CpuPermit {
    fn drop(&mut self) {
        // Send outside the lock: if the waiter is gone, the permit is dropped and this function runs again.
        let next = SCHEDULER.queue().next();
        if let Some(next) = next {
            let _ = next.send(CpuPermit { acquired_at: Instant::now() });
        }
    }
}

impl<T> WaitQueue<T> {
    fn new(free: usize) -> WaitQueue<T> {
        WaitQueue { free, new: VecDeque::new(), started: BTreeMap::new(), prefer_started: false }
    }

    /// Takes a free permit, if there is one.
    fn try_acquire(&mut self) -> bool {
        let is_free = self.free > 0;
        self.free -= usize::from(is_free);
        is_free
    }

    /// Enqueues a waiter. `rank` is the order in which the call got its first permit, or `None` for a new
    /// call.
    fn wait(&mut self, rank: Option<u64>) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        match rank {
            Some(rank) => drop(self.started.insert(rank, sender)),
            None => self.new.push_back(sender),
        }
        receiver
    }

    /// Returns the next waiter for a released permit. If there is none, the permit becomes free.
    fn next(&mut self) -> Option<oneshot::Sender<T>> {
        self.prefer_started = !self.prefer_started;
        loop {
            let from_started = !self.started.is_empty() && (self.prefer_started || self.new.is_empty());
            let next = match from_started {
                true => self.started.pop_first().map(|(_, waiter)| waiter),
                false => self.new.pop_front(),
            };
            match next {
                Some(gone) if gone.is_closed() => {}
                Some(next) => return Some(next),
                None => {
                    self.free += 1;
                    return None;
                }
            }
        }
    }
}

impl Scheduler {
    fn queue(&self) -> MutexGuard<'_, WaitQueue<CpuPermit>> {
        self.0.lock()
    }

    /// Waits for a permit.
    ///
    /// # Cancel safety
    /// Dropping the future loses the position in the queue, but never a permit.
    async fn acquire(&self, rank: Option<u64>) -> Option<CpuPermit> {
        let waiter = {
            let mut queue = self.queue();
            if queue.try_acquire() {
                return Some(CpuPermit { acquired_at: Instant::now() });
            }
            queue.wait(rank)
        };
        // The queue is never dropped, so a permit eventually arrives.
        waiter.await.ok()
    }
}

/// The scheduling state of one call.
#[derive(Debug, Default)]
pub(crate) struct TimeSlice {
    permit: Mutex<Option<CpuPermit>>,
    /// The order in which the call got its first permit, or 0 if it has not had one.
    rank: AtomicU64,
    /// Whether the guest has briefly yielded its thread while keeping its permit.
    yielding: AtomicBool,
}

impl TimeSlice {
    /// Yields the thread on a tick. If the time slice is over, also releases the permit and waits for a new
    /// one.
    pub(crate) async fn yield_now(&self) {
        static NEXT_RANK: AtomicU64 = AtomicU64::new(1);
        self.yielding.store(true, Ordering::Relaxed);
        tokio::task::yield_now().await;
        self.yielding.store(false, Ordering::Relaxed);
        if self.lock_permit().as_ref().is_some_and(|current| current.acquired_at.elapsed() < TIME_SLICE_MAX) {
            return;
        }
        self.release();
        let rank = Some(self.rank.load(Ordering::Relaxed)).filter(|rank| *rank > 0);
        let permit = SCHEDULER.acquire(rank).await;
        if rank.is_none() {
            self.rank.store(NEXT_RANK.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
        }
        *self.lock_permit() = permit;
    }

    /// Releases the permit because the guest is waiting or has finished.
    pub(crate) fn suspend(&self) {
        if !self.yielding.load(Ordering::Relaxed) {
            self.release();
        }
    }

    /// Resets the state for a new call.
    pub(crate) fn reset(&self) {
        self.yielding.store(false, Ordering::Relaxed);
        self.rank.store(0, Ordering::Relaxed);
        self.release();
    }

    fn release(&self) {
        let permit = self.lock_permit().take();
        drop(permit);
    }

    fn lock_permit(&self) -> MutexGuard<'_, Option<CpuPermit>> {
        self.permit.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_permit_per_cpu() {
        let slices: Vec<TimeSlice> = (0..=parallelism()).map(|_| TimeSlice::default()).collect();
        let (last, first) = slices.split_last().unwrap();
        for slice in first {
            slice.yield_now().await;
        }
        let mut next = Box::pin(last.yield_now());
        tokio::task::yield_now().await;
        assert!((&mut next).now_or_never().is_none());
        assert!((&mut next).now_or_never().is_none(), "all permits are in use");
        first[0].yield_now().await;
        assert!((&mut next).now_or_never().is_none(), "a tick must not end the time slice");
        first[0].suspend();
        next.await;
    }

    #[test]
    fn alternates_new_and_oldest_calls() {
        let mut queue = WaitQueue::new(1);
        assert!(queue.try_acquire() && !queue.try_acquire());
        let mut waiters = vec![("gone", queue.wait(Some(1)))];
        waiters.clear();
        for (name, rank) in
            [("third", Some(9)), ("new", None), ("first", Some(3)), ("newer", None), ("second", Some(5))]
        {
            waiters.push((name, queue.wait(rank)));
        }
        let mut served_order = Vec::new();
        for _ in 0..5 {
            queue.next().unwrap().send(()).unwrap();
            let index = waiters.iter_mut().position(|(_, receiver)| receiver.try_recv().is_ok()).unwrap();
            served_order.push(waiters.remove(index).0);
        }
        assert_eq!(served_order, ["first", "new", "second", "newer", "third"]);
        assert!(queue.next().is_none() && queue.try_acquire(), "the permit must be released");
    }
}
