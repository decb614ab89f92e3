//! The deadline of a gateway's request. The time that a client takes to send or read a body does not count.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::ingress::calls::UPLOAD_TIMEOUT;

pub(super) struct Deadline {
    pub(super) started: Instant,
    /// The time that the handler has once the request body has arrived.
    pub(super) timeout: Duration,
    /// The longest pause in a streamed body.
    pub(super) idle_max: Duration,
    state: Mutex<DeadlineState>,
}

struct DeadlineState {
    end: Instant,
    paused_at: Option<Instant>,
    /// Whether only `idle_max` still applies.
    is_lifted: bool,
}

impl Deadline {
    pub(super) fn new(started: Instant, timeout: Duration, idle_max: Duration) -> Deadline {
        let state = DeadlineState { end: started + timeout, paused_at: None, is_lifted: false };
        Deadline { started, timeout, idle_max, state: Mutex::new(state) }
    }

    /// Returns the time that is left for inner calls, or `None` if they have their own timeouts.
    pub(super) fn remaining(&self) -> Option<Duration> {
        let state = self.state.lock();
        (!state.is_lifted).then(|| state.remaining())
    }

    /// Restarts the timeout, because a part of the request body has arrived.
    pub(super) fn restart(&self) {
        let end = Instant::now().min(self.started + UPLOAD_TIMEOUT) + self.timeout;
        let mut state = self.state.lock();
        state.end = state.end.max(end);
    }

    /// Replaces the timeout with `idle_max` from now.
    pub(super) fn lift(&self) {
        let end = Instant::now() + self.idle_max;
        *self.state.lock() = DeadlineState { end, paused_at: None, is_lifted: true };
    }

    /// Awaits `wait` without counting its time.
    pub(super) async fn pause<T>(&self, wait: impl Future<Output = T>) -> T {
        self.state.lock().paused_at = Some(Instant::now());
        let output = wait.await;
        let mut state = self.state.lock();
        if let Some(paused_at) = state.paused_at.take() {
            state.end += paused_at.elapsed();
        }
        output
    }

    /// Returns when no more than `margin` is left.
    pub(super) async fn expired(&self, margin: Duration) {
        loop {
            let remaining = self.state.lock().remaining().saturating_sub(margin);
            if remaining.is_zero() {
                return;
            }
            // Lifting can bring the end forward to `idle_max` from now.
            sleep(remaining.min(self.idle_max)).await;
        }
    }
}

impl DeadlineState {
    fn remaining(&self) -> Duration {
        self.end - self.paused_at.unwrap_or_else(Instant::now)
    }
}
