//! Passes a response body to a guest. Each read costs an interpreted guest hundreds of microseconds, so a
//! read returns all chunks that have arrived. It never waits for more.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::join;
use futures::stream;
use futures::task::AtomicWaker;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use shardloom_host::{OutgoingBody, OutgoingError};
use tokio::sync::Notify;
use tokio::time::timeout;

/// No chunk is received while this many bytes are unread. It is the most that a guest reads at once.
const UNREAD_BYTES_MAX: usize = 64 << 10;

/// The number of chunks after which a connection yields its thread. They take about a millisecond.
const CHUNKS_PER_POLL_MAX: usize = 1024;

type FrameResult = Result<Frame<Bytes>, OutgoingError>;

#[derive(Default)]
struct ReadAhead {
    state: Mutex<ReadAheadState>,
    readable: Notify,
    writable: Notify,
}

#[derive(Default)]
struct ReadAheadState {
    unread: BytesMut,
    /// The trailers or the error that follow the data.
    last: Option<FrameResult>,
    is_closed: bool,
}

/// The reading or the writing end. Dropping either closes the buffer.
struct BufferEnd(Arc<ReadAhead>);

impl Drop for BufferEnd {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.readable.notify_one();
        self.0.writable.notify_one();
    }
}

/// Returns the guest's body, and the future that fills it. A read fails after `read_timeout` without data.
pub(super) fn read_ahead<B>(
    body: B,
    read_timeout: Duration,
) -> (OutgoingBody, impl Future<Output = ()> + Send)
where
    B: Body<Data = Bytes, Error: ToString + Send> + Send + Unpin,
{
    let buffer = Arc::<ReadAhead>::default();
    // If the future is dropped early, the body must not look complete.
    buffer.state.lock().last = Some(Err(OutgoingError::Protocol("the request was cancelled".into())));
    let frames = stream::unfold(Some(BufferEnd(Arc::clone(&buffer))), move |reader| async move {
        let reader = reader?;
        match timeout(read_timeout, reader.read()).await {
            Ok(frame) => Some((frame?, Some(reader))),
            Err(_) => Some((Err(OutgoingError::Timeout), None)),
        }
    });
    (StreamBody::new(frames).boxed_unsync(), BufferEnd(buffer).fill(body))
}

impl BufferEnd {
    async fn read(&self) -> Option<FrameResult> {
        loop {
            {
                let mut state = self.0.state.lock();
                if !state.unread.is_empty() {
                    self.0.writable.notify_one();
                    return Some(Ok(Frame::data(state.unread.split().freeze())));
                }
                if state.is_closed {
                    return state.last.take();
                }
            }
            self.0.readable.notified().await;
        }
    }

    async fn fill<B: Body<Data = Bytes, Error: ToString> + Unpin>(self, mut body: B) {
        let last = loop {
            let has_space = {
                let state = self.0.state.lock();
                if state.is_closed {
                    return;
                }
                state.unread.len() < UNREAD_BYTES_MAX
            };
            let frame = tokio::select! {
                biased;
                frame = body.frame(), if has_space => frame,
                () = self.0.writable.notified() => continue,
            };
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.0.state.lock().unread.extend_from_slice(&data),
                Some(Ok(Err(trailers))) => break Some(Ok(trailers)),
                Some(Err(error)) => break Some(Err(OutgoingError::Protocol(error.to_string()))),
                None => break None,
            }
            self.0.readable.notify_one();
        };
        self.0.state.lock().last = last;
    }
}

/// Runs a connection together with the future that fills its body. hyper passes on one chunk per poll, so the
/// two alternate until neither can continue. If they yielded in between, the guest would read each chunk
/// alone.
pub(super) async fn drive(connection: impl Future<Output = ()>, fill: impl Future<Output = ()>) {
    let mut both = pin!(join(connection, fill));
    let wakes = Arc::<WakeFlag>::default();
    let waker = Waker::from(Arc::clone(&wakes));
    poll_fn(|context| {
        wakes.task.register(context.waker());
        for _ in 0..CHUNKS_PER_POLL_MAX {
            wakes.is_woken.store(false, Ordering::SeqCst);
            let poll = both.as_mut().poll(&mut Context::from_waker(&waker));
            if poll.is_ready() || !wakes.is_woken.load(Ordering::SeqCst) {
                return poll.map(drop);
            }
        }
        Poll::Pending
    })
    .await;
}

/// A waker that records its wakes, and forwards them to a task.
#[derive(Default)]
struct WakeFlag {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};
    use http_body_util::Empty;
    use hyper::client::conn::http1;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn chunk(bytes: usize) -> Result<Frame<Bytes>, &'static str> {
        Ok(Frame::data(vec![b'x'; bytes].into()))
    }

    async fn read(body: &mut OutgoingBody) -> Option<Result<usize, OutgoingError>> {
        Some(body.frame().await?.map(|frame| frame.into_data().unwrap().len()))
    }

    #[tokio::test]
    async fn merges_waiting_chunks_and_reports_truncation() {
        let (client, mut server) = duplex(4096);
        let (mut sender, mut connection) = http1::handshake(TokioIo::new(client)).await.unwrap();
        let response = sender.send_request(http::Request::new(Empty::<Bytes>::new()));
        let respond = async {
            server.read_u8().await.unwrap();
            let chunks = "1\r\nx\r\n".repeat(100);
            let response = format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{chunks}");
            server.write_all(response.as_bytes()).await.unwrap();
        };
        let response = tokio::select! {
            (response, ()) = join(response, respond) => response.unwrap(),
            _ = &mut connection => panic!("the connection ended"),
        };
        let (mut body, fill) = read_ahead(response.into_body(), TIMEOUT);
        tokio::join!(drive(connection.map(drop), fill), async {
            assert_eq!(read(&mut body).await.unwrap().unwrap(), 100);
            drop(server);
            assert!(read(&mut body).await.unwrap().is_err());
        });
    }

    #[tokio::test]
    async fn bounds_unread_bytes_and_stops_with_reader() {
        let (mut body, fill) = read_ahead(StreamBody::new(stream::repeat_with(|| chunk(1024))), TIMEOUT);
        tokio::join!(fill, async move {
            for _ in 0..3 {
                assert_eq!(read(&mut body).await.unwrap().unwrap(), UNREAD_BYTES_MAX);
            }
        });
    }

    #[tokio::test]
    async fn cancelled_body_ends_with_error() {
        let (mut body, fill) =
            read_ahead(StreamBody::new(stream::iter([chunk(1)]).chain(stream::pending())), TIMEOUT);
        assert!(fill.now_or_never().is_none());
        assert_eq!(read(&mut body).await.unwrap().unwrap(), 1);
        assert!(read(&mut body).await.unwrap().is_err());
    }
}
