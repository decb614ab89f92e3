//! Backpressure and write timeouts for HTTP/2 responses.
//!
//! For each response, the HTTP/2 library buffers whatever it is given until the client's window opens, and
//! has no timeout. A response is therefore handed over in chunks that report when they are dropped. If no
//! chunk is dropped for too long, the response's task is dropped. That ends only its own stream, and the
//! connection's other requests continue.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::HttpBody;
use bytes::Bytes;
use futures::task::AtomicWaker;
use hyper::body::{Frame, SizeHint};
use hyper::rt::Executor;
use shardloom_threads::run_on_call_threads;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

/// Size of a chunk: a few frames.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of buffered chunks per response. More would let a slow client hold more memory, and fewer
/// would throttle a fast one.
const CHUNKS_MAX: usize = 8;

tokio::task_local! {
    /// The chunk tracker for this task's response.
    static CHUNK_TRACKER: Arc<ChunkTracker>;
}

/// Runs the requests of one connection concurrently. They end when the connection does.
#[derive(Debug, Clone)]
pub(crate) struct StreamExecutor {
    tasks: TaskTracker,
    idle_max: Duration,
}

impl StreamExecutor {
    /// A response is aborted if the client reads none of it for `idle_max`.
    pub(crate) fn new(idle_max: Duration) -> StreamExecutor {
        StreamExecutor { tasks: TaskTracker::new(), idle_max }
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let (tracker, idle_max) = (Arc::<ChunkTracker>::default(), self.idle_max);
        self.tasks.spawn(run_on_call_threads(async move {
            tokio::select! {
                () = CHUNK_TRACKER.scope(Arc::clone(&tracker), stream) => {}
                () = tracker.stalled(idle_max) => {}
            }
        }));
    }
}

/// Tracks the chunks of a response that the library still holds.
#[derive(Debug, Default)]
struct ChunkTracker {
    count: AtomicUsize,
    /// Total number of chunks that the library has released.
    released: AtomicUsize,
    waker: AtomicWaker,
    first_chunk: Notify,
}

impl ChunkTracker {
    /// Completes when chunks are outstanding and none has been released for `idle_max`.
    async fn stalled(&self, idle_max: Duration) {
        loop {
            if self.count.load(Ordering::Acquire) == 0 {
                self.first_chunk.notified().await;
            }
            let released = self.released.load(Ordering::Acquire);
            sleep(idle_max).await;
            if self.count.load(Ordering::Acquire) > 0 && self.released.load(Ordering::Acquire) == released {
                return;
            }
        }
    }
}

/// A chunk that notifies its tracker when dropped.
struct TrackedChunk {
    bytes: Bytes,
    tracker: Arc<ChunkTracker>,
}

impl AsRef<[u8]> for TrackedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for TrackedChunk {
    fn drop(&mut self) {
        self.tracker.released.fetch_add(1, Ordering::AcqRel);
        self.tracker.count.fetch_sub(1, Ordering::AcqRel);
        self.tracker.waker.wake();
    }
}

/// A body that yields data only as fast as the client reads it.
pub(crate) struct PacedBody<B> {
    body: B,
    /// The unsent remainder of the last data frame.
    rest: Bytes,
    tracker: Arc<ChunkTracker>,
}

impl<B: HttpBody<Data = Bytes>> PacedBody<B> {
    /// Wraps the response body of the current task.
    pub(crate) fn new(body: B) -> PacedBody<B> {
        PacedBody {
            body,
            rest: Bytes::new(),
            tracker: CHUNK_TRACKER.try_with(Arc::clone).unwrap_or_default(),
        }
    }

    /// Ready once at most `limit` chunks are outstanding.
    fn poll_capacity(&self, cx: &mut Context<'_>, limit: usize) -> Poll<()> {
        self.tracker.waker.register(cx.waker());
        if self.tracker.count.load(Ordering::Acquire) <= limit { Poll::Ready(()) } else { Poll::Pending }
    }

    fn next_chunk(&mut self) -> Bytes {
        let bytes = self.rest.split_to(self.rest.len().min(CHUNK_BYTES));
        // Copy the last chunk, so that it does not keep a large response in memory.
        let bytes = if self.rest.is_empty() { Bytes::copy_from_slice(&bytes) } else { bytes };
        if self.tracker.count.fetch_add(1, Ordering::AcqRel) == 0 {
            self.tracker.first_chunk.notify_one();
        }
        Bytes::from_owner(TrackedChunk { bytes, tracker: Arc::clone(&self.tracker) })
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for PacedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        loop {
            if !self.rest.is_empty() {
                // A stream cannot be reset once its end is queued, so the last chunk waits for all the
                // others.
                let is_last = self.rest.len() <= CHUNK_BYTES && self.body.is_end_stream();
                ready!(self.poll_capacity(cx, if is_last { 0 } else { CHUNKS_MAX - 1 }));
                return Poll::Ready(Some(Ok(Frame::data(self.next_chunk()))));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()? {
                None => {
                    ready!(self.poll_capacity(cx, 0));
                    return Poll::Ready(None);
                }
                Some(frame) => match frame.into_data() {
                    // Most responses fit in one chunk and need no pacing.
                    Ok(data) if data.len() <= CHUNK_BYTES && self.body.is_end_stream() => {
                        return Poll::Ready(Some(Ok(Frame::data(data))));
                    }
                    Ok(data) => self.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (rest, inner) = (self.rest.len() as u64, self.body.size_hint());
        let mut hint = SizeHint::new();
        if let Some(upper) = inner.upper() {
            hint.set_upper(upper + rest);
        }
        hint.set_lower(inner.lower() + rest);
        hint
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use http_body_util::BodyExt;
    use tokio::time::timeout;

    use super::*;

    const SHORT_WAIT: Duration = Duration::from_millis(100);

    async fn next(body: &mut PacedBody<Body>) -> Option<Bytes> {
        body.frame().await.map(|frame| frame.unwrap().into_data().unwrap())
    }

    #[tokio::test]
    async fn applies_backpressure_and_detects_stall() {
        let mut body = PacedBody::new(Body::from(vec![7; 20 * CHUNK_BYTES]));
        let (mut held, mut bytes) = (Vec::new(), 0);
        for _ in 0..CHUNKS_MAX {
            held.push(next(&mut body).await.unwrap());
        }
        assert!(timeout(SHORT_WAIT, body.frame()).await.is_err(), "the client is not reading");
        let tracker = Arc::clone(&body.tracker);
        timeout(SHORT_WAIT * 100, tracker.stalled(SHORT_WAIT)).await.expect("the stall is detected");
        while let Some(first) = (!held.is_empty()).then(|| held.remove(0)) {
            bytes += first.len();
            drop(first);
            if let Ok(Some(chunk)) = timeout(SHORT_WAIT, next(&mut body)).await {
                held.push(chunk);
            }
        }
        assert_eq!(bytes, 20 * CHUNK_BYTES);
        assert!(body.is_end_stream());
        assert!(
            timeout(SHORT_WAIT * 3, tracker.stalled(SHORT_WAIT)).await.is_err(),
            "a finished body never stalls"
        );
    }
}
