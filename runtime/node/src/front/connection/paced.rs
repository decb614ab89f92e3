//! Replies by HTTP/2 go out in pieces, and no further than their reader takes them.
//!
//! The library keeps whatever it is given until the reader has room for it, for each reply, and has no clock.
//! So a reply is handed over piece by piece, and each piece says when it is let go of. Where none is for too
//! long, the task of that reply is dropped, which ends its stream alone: other requests of the connection go
//! on.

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
use shardloom_threads::follow;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

/// Bytes of a piece: a few frames.
const PIECE_BYTES: usize = 64 << 10;
/// Pieces of a reply that wait for its reader. More would be memory that a slow one holds, and fewer would
/// hold up a fast one.
const PIECES_MAX: usize = 8;

tokio::task_local! {
    /// The pieces of the reply that the task is for.
    static OUT: Arc<Out>;
}

/// Runs the requests of one connection beside each other. They end with it.
#[derive(Debug, Clone)]
pub(crate) struct Streams {
    tasks: TaskTracker,
    idle_max: Duration,
}

impl Streams {
    /// A reader that takes nothing for so long loses its reply.
    pub(crate) fn new(idle_max: Duration) -> Streams {
        Streams { tasks: TaskTracker::new(), idle_max }
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let (out, idle_max) = (Arc::<Out>::default(), self.idle_max);
        self.tasks.spawn(follow(async move {
            tokio::select! {
                () = OUT.scope(Arc::clone(&out), stream) => {}
                () = out.stands_still(idle_max) => {}
            }
        }));
    }
}

/// Pieces of a reply that the library still has.
#[derive(Debug, Default)]
struct Out {
    count: AtomicUsize,
    /// How many it has let go of.
    gone: AtomicUsize,
    waker: AtomicWaker,
    begun: Notify,
}

impl Out {
    /// Ends when there are pieces, and none was let go of for so long.
    async fn stands_still(&self, idle_max: Duration) {
        loop {
            if self.count.load(Ordering::Acquire) == 0 {
                self.begun.notified().await;
            }
            let gone = self.gone.load(Ordering::Acquire);
            sleep(idle_max).await;
            if self.count.load(Ordering::Acquire) > 0 && self.gone.load(Ordering::Acquire) == gone {
                return;
            }
        }
    }
}

/// A piece that says when it is gone.
struct Piece {
    bytes: Bytes,
    out: Arc<Out>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.out.gone.fetch_add(1, Ordering::AcqRel);
        self.out.count.fetch_sub(1, Ordering::AcqRel);
        self.out.waker.wake();
    }
}

/// A body that goes no further than it is read.
pub(crate) struct Paced<B> {
    body: B,
    /// What is left of the last part.
    rest: Bytes,
    out: Arc<Out>,
}

impl<B: HttpBody<Data = Bytes>> Paced<B> {
    /// The reply of the task that it is made in.
    pub(crate) fn new(body: B) -> Paced<B> {
        Paced { body, rest: Bytes::new(), out: OUT.try_with(Arc::clone).unwrap_or_default() }
    }

    /// Ready once no more than so many pieces wait for the reader.
    fn poll_room(&self, cx: &mut Context<'_>, most: usize) -> Poll<()> {
        self.out.waker.register(cx.waker());
        if self.out.count.load(Ordering::Acquire) <= most { Poll::Ready(()) } else { Poll::Pending }
    }

    fn piece(&mut self) -> Bytes {
        let bytes = self.rest.split_to(self.rest.len().min(PIECE_BYTES));
        // The last one must not keep all of a large reply in memory.
        let bytes = if self.rest.is_empty() { Bytes::copy_from_slice(&bytes) } else { bytes };
        if self.out.count.fetch_add(1, Ordering::AcqRel) == 0 {
            self.out.begun.notify_one();
        }
        Bytes::from_owner(Piece { bytes, out: Arc::clone(&self.out) })
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for Paced<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        loop {
            if !self.rest.is_empty() {
                // A stream whose end is queued cannot be reset: so the last piece goes alone.
                let is_last = self.rest.len() <= PIECE_BYTES && self.body.is_end_stream();
                ready!(self.poll_room(cx, if is_last { 0 } else { PIECES_MAX - 1 }));
                return Poll::Ready(Some(Ok(Frame::data(self.piece()))));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()? {
                None => {
                    ready!(self.poll_room(cx, 0));
                    return Poll::Ready(None);
                }
                Some(frame) => match frame.into_data() {
                    // Most replies: nobody has anything to wait for.
                    Ok(data) if data.len() <= PIECE_BYTES && self.body.is_end_stream() => {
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

    const MOMENT: Duration = Duration::from_millis(100);

    async fn next(body: &mut Paced<Body>) -> Option<Bytes> {
        body.frame().await.map(|frame| frame.unwrap().into_data().unwrap())
    }

    #[tokio::test]
    async fn no_more_goes_out_than_its_reader_takes_and_the_last_piece_goes_alone() {
        let mut body = Paced::new(Body::from(vec![7; 20 * PIECE_BYTES]));
        let (mut held, mut bytes) = (Vec::new(), 0);
        for _ in 0..PIECES_MAX {
            held.push(next(&mut body).await.unwrap());
        }
        assert!(timeout(MOMENT, body.frame()).await.is_err(), "nobody reads");
        let out = Arc::clone(&body.out);
        timeout(MOMENT * 100, out.stands_still(MOMENT)).await.expect("it stands still");
        while let Some(first) = (!held.is_empty()).then(|| held.remove(0)) {
            bytes += first.len();
            drop(first);
            if let Ok(Some(piece)) = timeout(MOMENT, next(&mut body)).await {
                held.push(piece);
            }
        }
        assert_eq!(bytes, 20 * PIECE_BYTES);
        assert!(body.is_end_stream());
        assert!(timeout(MOMENT * 3, out.stands_still(MOMENT)).await.is_err(), "it has ended");
    }
}
