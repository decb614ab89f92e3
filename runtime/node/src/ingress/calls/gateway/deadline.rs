//! The deadline of a gateway's request. Each part of a streamed body restarts it, and the time that a client
//! takes to send or read a part does not count.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Keeps a client with a tiny timeout and a stalled upload from waking its task constantly.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(super) struct Deadline {
    pub(super) started: Instant,
    /// The time that the handler has after the latest part of a body.
    pub(super) timeout: Duration,
    /// The longest pause in a streamed body.
    pub(super) idle_max: Duration,
    state: Mutex<DeadlineState>,
}

struct DeadlineState {
    end: Instant,
    /// A later end, while the handler waits for a part of the request body.
    upload_end: Option<Instant>,
    paused_at: Option<Instant>,
    /// Whether only `idle_max` still applies.
    is_lifted: bool,
}

impl Deadline {
    pub(super) fn new(started: Instant, timeout: Duration, idle_max: Duration) -> Deadline {
        let state =
            DeadlineState { end: started + timeout, upload_end: None, paused_at: None, is_lifted: false };
        Deadline { started, timeout, idle_max, state: Mutex::new(state) }
    }

    /// Returns the time that is left for inner calls, or `None` if they have their own timeouts.
    pub(super) fn remaining(&self) -> Option<Duration> {
        let state = self.state.lock();
        (!state.is_lifted).then(|| state.remaining())
    }

    /// Restarts the timeout, because a part of a body has passed.
    pub(super) fn restart(&self) {
        let mut state = self.state.lock();
        state.end = state.end.max(state.paused_at.unwrap_or_else(Instant::now) + self.timeout);
    }

    /// Awaits the next part of the request body, which may take `idle_max`, and then restarts the timeout.
    /// Unlike a [pause](Self::pause), this wait is bounded even if the guest stops polling it.
    pub(super) async fn await_upload<T>(&self, part: impl Future<Output = T>) -> T {
        self.state.lock().upload_end = Some(Instant::now() + self.idle_max + self.timeout);
        let part = part.await;
        self.restart();
        self.state.lock().upload_end = None;
        part
    }

    /// Replaces the timeout with `idle_max` from now.
    pub(super) fn lift(&self) {
        let end = Instant::now() + self.idle_max;
        *self.state.lock() = DeadlineState { end, upload_end: None, paused_at: None, is_lifted: true };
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
            // The end can move forward to `idle_max` or `timeout` from now.
            let recheck = self.idle_max.min(self.timeout - margin).max(RECHECK_INTERVAL_MIN);
            sleep(remaining.min(recheck)).await;
        }
    }
}

impl DeadlineState {
    fn remaining(&self) -> Duration {
        let remaining = self.end - self.paused_at.unwrap_or_else(Instant::now);
        self.upload_end.map_or(remaining, |end| remaining.max(end - Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10 * 60);
    const IDLE_MAX: Duration = Duration::from_secs(30 * 60);

    #[test]
    fn upload_may_pause_and_each_part_restarts_the_timeout() {
        let deadline = Deadline::new(Instant::now(), TIMEOUT, IDLE_MAX);
        let minutes_left = || (deadline.remaining().unwrap().as_secs_f64() / 60.0).round();
        deadline.state.lock().end = Instant::now();
        assert!(deadline.await_upload(pending::<()>()).now_or_never().is_none());
        assert_eq!(minutes_left(), 40.0);
        deadline.await_upload(ready(())).now_or_never().unwrap();
        assert_eq!(minutes_left(), 10.0);
    }
}
