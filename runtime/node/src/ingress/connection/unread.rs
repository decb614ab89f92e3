//! Detects requests that are answered before their body has been read. Their connection must close, and the
//! response must say so, or the client would send its next request into a closed connection.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::HttpBody;
use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::time::timeout;

/// Maximum size of an unread body that is drained so that the connection can stay open.
const DRAIN_BYTES_MAX: u64 = 4 << 10;
/// Time that the response waits for the drain, since many clients write the head and body separately.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);

/// Records whether a request body was dropped before its end.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnreadTracker(Arc<Mutex<Option<BodyRemainder>>>);

#[derive(Debug)]
enum BodyRemainder {
    Short(Incoming),
    Long,
}

impl UnreadTracker {
    /// Drains a short remainder, and returns whether any of the body is still unread. Does not read if the
    /// client `expects_continue`, since that would prompt it to send the body.
    pub(crate) async fn remains_after_drain(&self, expects_continue: bool) -> bool {
        let rest = self.0.lock().take();
        let mut body = match rest {
            None => return false,
            Some(BodyRemainder::Short(body)) if !expects_continue => body,
            Some(_) => return true,
        };
        let drain =
            async { while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {} };
        timeout(DRAIN_TIMEOUT, drain).await.is_err()
    }

    /// Wraps a body so that it reports to this tracker.
    pub(crate) fn track(&self, body: Incoming) -> WatchedBody {
        WatchedBody { body: Some(body), unread: self.clone() }
    }
}

/// A body that records on drop whether it was fully read.
pub(crate) struct WatchedBody {
    /// `None` once the end has been read, because a body of unknown length does not report that itself.
    body: Option<Incoming>,
    unread: UnreadTracker,
}

impl Drop for WatchedBody {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        let is_short = body.size_hint().upper().is_some_and(|bytes| bytes <= DRAIN_BYTES_MAX);
        let rest = if is_short { BodyRemainder::Short(body) } else { BodyRemainder::Long };
        *self.unread.0.lock() = Some(rest);
    }
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = std::task::ready!(Pin::new(body).poll_frame(cx));
        if frame.is_none() {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}
