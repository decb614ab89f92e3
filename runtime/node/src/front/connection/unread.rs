//! Requests that are answered without their body having been read. Their connection ends with them, which the
//! client is to hear: else it sends the next one into nothing.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::HttpBody;
use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::time::timeout;

/// So much of a body that nobody reads is passed over, so that the connection may stay.
const PASSED_OVER_BYTES_MAX: u64 = 4 << 10;
/// How long the answer waits for that: many clients write head and body one after the other.
const PASSED_OVER_WITHIN: Duration = Duration::from_millis(50);

/// Whether somebody has let go of a body in its midst.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unread(Arc<Mutex<Option<Rest>>>);

#[derive(Debug)]
enum Rest {
    Short(Incoming),
    Long,
}

impl Unread {
    /// Passes over a short rest; says whether one is left. A client that `waits` to be asked for its body is
    /// not asked.
    pub(crate) async fn is_left(&self, waits: bool) -> bool {
        let rest = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut body = match rest {
            None => return false,
            Some(Rest::Short(body)) if !waits => body,
            Some(_) => return true,
        };
        let passed_over =
            async { while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {} };
        timeout(PASSED_OVER_WITHIN, passed_over).await.is_err()
    }

    /// The body, which notes it.
    pub(crate) fn of(&self, body: Incoming) -> Noting {
        Noting { body: Some(body), unread: self.clone() }
    }
}

/// A body that notes whether it was read.
pub(crate) struct Noting {
    /// None once its end was read, which one of unknown length does not say itself.
    body: Option<Incoming>,
    unread: Unread,
}

impl Drop for Noting {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        let is_short = body.size_hint().upper().is_some_and(|bytes| bytes <= PASSED_OVER_BYTES_MAX);
        let rest = if is_short { Rest::Short(body) } else { Rest::Long };
        *self.unread.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(rest);
    }
}

impl HttpBody for Noting {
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
