//! The subscribers that wait for one feed to change.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use shardloom_objects::subscription::{FeedPosition, ParkedSubscribers};
use shardloom_protocol::live::{FeedNotification, SocketId};
use tokio::sync::mpsc;

/// Held by each subscriber of a wake group until it runs. Subscribers may be on other threads than the waking
/// task.
pub(super) type WakeGroupGuard = mpsc::Sender<Infallible>;

type WeakWaiter = Weak<Mutex<WaiterState>>;

#[derive(Debug, Default)]
struct WaiterState {
    /// Whether the wait list holds the waiter.
    is_listed: bool,
    /// The position that the subscriber has reached while it was parked.
    position: Option<FeedPosition>,
    group: Option<WakeGroupGuard>,
    waker: Option<Waker>,
}

/// A subscriber's entry in a feed's wait list.
#[derive(Debug)]
pub struct FeedWaiter {
    /// A subscriber that is not a socket has an ID that no entry names.
    pub socket: SocketId,
    state: Arc<Mutex<WaiterState>>,
    /// The value of [`WaitList::full_releases`] when the subscriber resumed.
    full_releases: u64,
}

impl FeedWaiter {
    pub fn new(socket: SocketId) -> FeedWaiter {
        FeedWaiter { socket, state: Arc::default(), full_releases: 0 }
    }

    /// Waits until the waiter is no longer listed. Cancel safe.
    pub fn wait(&mut self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            let mut state = self.state.lock();
            state.group = None;
            if !state.is_listed {
                return Poll::Ready(());
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct WaitList {
    parked: ParkedSubscribers<WeakWaiter>,
    /// The subscribers that miss a link. Any change may concern them.
    lagging: Vec<WeakWaiter>,
    /// The subscribers to wake, in order.
    due: VecDeque<WeakWaiter>,
    /// The number of calls of [`WaitList::release_all`].
    full_releases: u64,
}

impl WaitList {
    pub(super) fn count(&self) -> usize {
        self.parked.count() + self.lagging.len() + self.due.len()
    }

    pub(super) fn is_parked(&self, socket: SocketId) -> bool {
        self.parked.contains(socket)
    }

    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Unparks a waiter, and returns the position that it has reached.
    pub(super) fn resume(&mut self, waiter: &mut FeedWaiter) -> Option<FeedPosition> {
        waiter.full_releases = self.full_releases;
        let mut state = waiter.state.lock();
        state.group = None;
        if state.is_listed
            && let Some((_, position)) = self.parked.remove(waiter.socket)
        {
            state.is_listed = false;
            return Some(position);
        }
        state.position.take()
    }

    /// Lists a waiter, unless all were released since it resumed. With a position, it is parked if possible.
    pub(super) fn register(&mut self, waiter: &FeedWaiter, position: Option<FeedPosition>) {
        if waiter.full_releases != self.full_releases
            || std::mem::replace(&mut waiter.state.lock().is_listed, true)
        {
            return;
        }
        let state = Arc::downgrade(&waiter.state);
        match position {
            Some(position) => self.lagging.extend(self.parked.park(waiter.socket, position, state).err()),
            None => self.lagging.push(state),
        }
    }

    /// Makes the waiters due that a notification may concern.
    pub(super) fn release_for(&mut self, notification: &FeedNotification) {
        self.due.extend(self.lagging.drain(..));
        self.parked.advance(notification, |waiter, position| make_due(&mut self.due, waiter, position));
    }

    pub(super) fn release_all(&mut self) {
        self.full_releases += 1;
        self.due.extend(self.lagging.drain(..));
        self.parked.release_all(|waiter, position| make_due(&mut self.due, waiter, position));
    }

    /// Wakes up to `count_max` due waiters, and returns their number.
    pub(super) fn wake_due(&mut self, count_max: usize, group: &WakeGroupGuard) -> usize {
        let count = self.due.len().min(count_max);
        for waiter in self.due.drain(..count).filter_map(|waiter| waiter.upgrade()) {
            let mut state = waiter.lock();
            state.is_listed = false;
            if let Some(waker) = state.waker.take() {
                state.group = Some(group.clone());
                waker.wake();
            }
        }
        count
    }

    /// Drops the waiters of disconnected subscribers.
    pub(super) fn prune(&mut self) {
        self.parked.retain(|waiter| waiter.strong_count() > 0);
        self.lagging.retain(|waiter| waiter.strong_count() > 0);
    }
}

fn make_due(due: &mut VecDeque<WeakWaiter>, waiter: WeakWaiter, position: FeedPosition) {
    if let Some(state) = waiter.upgrade() {
        state.lock().position = Some(position);
        due.push_back(waiter);
    }
}
