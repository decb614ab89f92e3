//! Connection timeouts: between requests, while reading a request head, and while the client is not reading a
//! response. The wrapper fails the connection with an error when one expires.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::HttpBody;
use hyper::body::{Frame, SizeHint};
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::CancellationToken;

use super::pauses::PauseDetector;

/// Timeouts for idle and stalled connections.
#[derive(Debug, Clone)]
pub struct ConnectionTimeouts {
    /// Timeout for reading a request head.
    pub head: Duration,
    /// Timeout between requests. Capped at `head` while more than half of `open_max` connections are open.
    pub idle: Duration,
    /// Timeout between requests during shutdown. Load balancers reuse connections, and do not retry a request
    /// that raced with the close.
    pub shutdown_idle: Duration,
    /// Timeout for a blocked write.
    pub write: Duration,
    /// Number of open connections.
    pub open: Gauge,
    /// Maximum number of open connections.
    pub open_max: usize,
    /// Detects pauses of this process.
    pub pauses: Arc<PauseDetector>,
}

impl ConnectionTimeouts {
    /// Returns the timeout between requests that currently applies.
    pub(crate) fn idle_max(&self) -> Duration {
        let public_paths = usize::try_from(self.open.get()).unwrap_or_default();
        if public_paths > self.open_max / 2 { self.head.min(self.idle) } else { self.idle }
    }
}

/// Grace period for which a client that has closed its sending side still counts as connected. Its queued
/// calls are cancelled afterwards.
const HALF_CLOSE_GRACE: Duration = Duration::from_secs(1);

/// Held while a request is active: by its handler, by the request body, and by the response body.
pub(crate) type ActivityToken = Arc<()>;

/// A body that keeps its request marked as active.
pub(crate) struct TrackedBody<B> {
    pub(crate) body: B,
    pub(crate) _activity: ActivityToken,
}

impl<B: HttpBody + Unpin> HttpBody for TrackedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A connection that enforces [`ConnectionTimeouts`].
#[derive(Debug)]
pub(crate) struct TimeoutIo<I> {
    io: I,
    timeouts: ConnectionTimeouts,
    activity: ActivityToken,
    /// When the current wait for a request started, and whether its head has started to arrive. `None` while
    /// a request is active.
    read_wait: Option<(Instant, bool)>,
    /// When the pending write first blocked.
    write_blocked_since: Option<Instant>,
    timer: Pin<Box<Sleep>>,
    /// Cancelled when the node shuts down.
    close: CancellationToken,
    /// Whether timeouts are disabled because other code is responsible for closing the connection.
    timeouts_disabled: bool,
    /// Whether only writes time out. On a multiplexed connection, a read does not start a request head, and
    /// the code that serves it has its own timers.
    writes_only: bool,
    /// When the client closed its sending side while waiting for a response.
    half_closed_since: Option<Instant>,
}

impl<I> TimeoutIo<I> {
    /// Wraps a connection. The shutdown timeout takes effect the next time the connection is polled. Each
    /// request must hold a clone of `activity`.
    pub(crate) fn new(
        io: I,
        timeouts: ConnectionTimeouts,
        activity: ActivityToken,
        close: CancellationToken,
    ) -> TimeoutIo<I> {
        let timer = Box::pin(sleep(timeouts.head));
        // The first request head is expected immediately.
        let read_wait = Some((Instant::now(), true));
        TimeoutIo {
            io,
            timeouts,
            activity,
            read_wait,
            write_blocked_since: None,
            timer,
            close,
            timeouts_disabled: false,
            writes_only: false,
            half_closed_since: None,
        }
    }

    pub(crate) fn disable_timeouts(&mut self) {
        self.timeouts_disabled = true;
    }

    /// Disables read timeouts, for an HTTP/2 connection or a WebSocket.
    pub(crate) fn disable_read_timeouts(&mut self) {
        self.writes_only = true;
    }

    fn has_active_request(&self) -> bool {
        Arc::strong_count(&self.activity) > 2
    }

    /// Resolves to a timeout error once `limit` has elapsed after `wait_start`.
    fn poll_timeout(
        &mut self,
        cx: &mut Context<'_>,
        wait_start: Instant,
        limit: Duration,
    ) -> Poll<io::Error> {
        if self.timeouts_disabled {
            return Poll::Pending;
        }
        loop {
            let now = Instant::now();
            // The timer is shared with the other timeouts, so it advances in steps.
            let step = limit.saturating_sub(now - wait_start).min(self.timeouts.head);
            if step.is_zero() {
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            if self.timer.deadline() > now + step || self.timer.is_elapsed() {
                self.timer.as_mut().reset(now + step);
            }
            ready!(self.timer.as_mut().poll(cx));
        }
    }

    /// Schedules another poll of the connection, within the head timeout.
    fn schedule_poll(&mut self, cx: &mut Context<'_>) {
        // The timer is never set further ahead than that.
        while !self.timeouts_disabled && self.timer.as_mut().poll(cx).is_ready() {
            self.timer.as_mut().reset(Instant::now() + self.timeouts.head);
        }
    }

    fn poll_written<T>(
        &mut self,
        cx: &mut Context<'_>,
        write_poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if write_poll.is_ready() {
            self.write_blocked_since = None;
            return write_poll;
        }
        let blocked_since = *self.write_blocked_since.get_or_insert_with(Instant::now);
        self.poll_timeout(cx, blocked_since, self.timeouts.write).map(Err)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for TimeoutIo<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let initial_len = buffer.filled().len();
        let read_poll = Pin::new(&mut self.io).poll_read(cx, buffer);
        if self.writes_only {
            return read_poll;
        }
        if self.has_active_request() {
            self.read_wait = None;
            let has_ended = matches!(read_poll, Poll::Ready(Ok(()))) && buffer.filled().len() == initial_len;
            if has_ended && buffer.remaining() > 0 && !self.timeouts_disabled {
                if self.timeouts.pauses.was_paused() {
                    // The client may have disconnected long ago, so its request must not start now.
                    return read_poll;
                }
                // The client may be gone, or may have half-closed and still be waiting for the response. The
                // two are indistinguishable, so allow a grace period.
                let wait_start = *self.half_closed_since.get_or_insert_with(Instant::now);
                ready!(self.poll_timeout(cx, wait_start, HALF_CLOSE_GRACE));
                return read_poll;
            }
            if read_poll.is_pending() {
                // Nothing wakes this task when the request finishes.
                self.schedule_poll(cx);
            }
            return read_poll;
        }
        let (wait_start, in_head) = *self.read_wait.get_or_insert_with(|| (Instant::now(), false));
        if read_poll.is_ready() {
            if !in_head && buffer.filled().len() > initial_len {
                self.read_wait = Some((Instant::now(), true));
            }
            return read_poll;
        }
        let limit = match self.timeouts.idle_max() {
            _ if in_head => self.timeouts.head,
            idle if self.close.is_cancelled() => idle.min(self.timeouts.shutdown_idle),
            idle => idle,
        };
        self.poll_timeout(cx, wait_start, limit).map(Err)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for TimeoutIo<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let write_poll = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.poll_written(cx, write_poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let write_poll = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.poll_written(cx, write_poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flush_poll = Pin::new(&mut self.io).poll_flush(cx);
        self.poll_written(cx, flush_poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
