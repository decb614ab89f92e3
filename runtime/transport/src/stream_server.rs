//! Serves one incoming stream: passes its frames to the handler and writes back the replies.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quinn::{RecvStream, SendStream};
use shardloom_sharding::ids::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout_at;

use crate::class::TrafficClass;
use crate::frame::{FrameBatch, FrameError, FrameHeader, FrameKind};
use crate::handler::IncomingMessage;
use crate::reader::{FrameReadError, FrameReader};
use crate::server_state::ServerState;
use crate::turn::Phase;

/// The maximum number of replies in one write.
const REPLIES_PER_WRITE_MAX: usize = 256;
/// The number of frames handled before replies are written, so that a peer that sends continuously still gets
/// replies.
const FRAMES_PER_READ_MAX: usize = 256;

/// The peer at the other end of an incoming connection.
pub(crate) struct IncomingPeer {
    pub(crate) from: Option<NodeId>,
    pub(crate) address: SocketAddr,
    /// The SHA-256 of the certificate that this node presented, unless it dialled the connection.
    pub(crate) local_fingerprint: Option<[u8; 32]>,
    in_flight: [Arc<Semaphore>; TrafficClass::ALL.len()],
    /// Whether each class's shared stream is open. A connection may have only one per class, which limits the
    /// memory that it can claim.
    shared: [AtomicBool; TrafficClass::ALL.len()],
}

/// A request's permits under the per-peer and the global in-flight limits.
struct RequestPermits {
    _peer: OwnedSemaphorePermit,
    _global: OwnedSemaphorePermit,
}

/// A reply. Its permits are released before it is written, so a caller that has its reply can send the next
/// request.
struct ReplyFrame {
    id: u64,
    kind: FrameKind,
    body: Bytes,
    _permits: Option<RequestPermits>,
}

impl ReplyFrame {
    fn empty(id: u64, kind: FrameKind) -> ReplyFrame {
        ReplyFrame { id, kind, body: Bytes::new(), _permits: None }
    }
}

impl IncomingPeer {
    pub(crate) fn new(
        from: Option<NodeId>,
        address: SocketAddr,
        local_fingerprint: Option<[u8; 32]>,
        options: &crate::PeerOptions,
    ) -> IncomingPeer {
        let in_flight =
            TrafficClass::ALL.map(|class| Arc::new(Semaphore::new(options.limits(class).in_flight_max)));
        IncomingPeer { from, address, local_fingerprint, in_flight, shared: Default::default() }
    }

    fn try_acquire_permits(&self, server: &ServerState, class: TrafficClass) -> Option<RequestPermits> {
        let peer = Arc::clone(&self.in_flight[class.index()]).try_acquire_owned().ok()?;
        let global = Arc::clone(&server.handlers[class.index()]).try_acquire_owned().ok()?;
        Some(RequestPermits { _peer: peer, _global: global })
    }

    fn incoming(&self, class: TrafficClass, deadline: Instant, body: Bytes) -> IncomingMessage {
        IncomingMessage { from: self.from, address: self.address, class, deadline, body }
    }
}

/// Serves a shared stream until the peer ends it.
pub(crate) async fn serve_shared(
    server: &ServerState,
    caller: &IncomingPeer,
    class: TrafficClass,
    mut send: SendStream,
    receive: RecvStream,
) -> Result<(), FrameError> {
    if caller.shared[class.index()].swap(true, Ordering::Relaxed) {
        return Err(FrameError::DuplicateStream(class));
    }
    // Fails only if the connection is closed, which the next step detects.
    let _ = send.set_priority(class.priority());
    let limits = server.options.limits(class);
    let mut reader = FrameReader::new(receive, limits.body_bytes_max);
    let (handlers, cancel_handles) = (JoinSet::new(), HashMap::new());
    let mut stream =
        SharedStream { gate: server, caller, class, handlers, cancel_handles, batch: FrameBatch::default() };
    let mut send_phase = pin!(server.threads.wait_for(Phase::Send));
    let result = loop {
        tokio::select! {
            biased;
            () = &mut send_phase, if stream.batch.len() > 0 => {
                send_phase.set(server.threads.wait_for(Phase::Send));
                let writes = stream.batch.writes();
                if send.write_all_chunks(writes).await.is_err() {
                    break Ok(());
                }
                writes.clear();
            }
            Some(handled) = stream.handlers.join_next(), if stream.batch_has_capacity() => {
                stream.finish_handler(handled);
            }
            frame = reader.frame(), if stream.batch_has_capacity() => match frame {
                Ok(Some((header, body))) => {
                    if let Err(error) = stream.handle_frames(header, body, &mut reader).await {
                        break Err(error);
                    }
                }
                Ok(None) | Err(FrameReadError::Stream(_) | FrameReadError::Truncated) => break Ok(()),
                Err(FrameReadError::Frame(error)) => break Err(error),
            },
        }
        while stream.batch_has_capacity()
            && let Some(handled) = stream.handlers.try_join_next()
        {
            stream.finish_handler(handled);
        }
    };
    // Running handlers continue until they finish or reach their deadlines. Their replies are discarded.
    let SharedStream { mut handlers, cancel_handles: _cancel_handles, .. } = stream;
    while handlers.join_next().await.is_some() {}
    result
}

struct SharedStream<'a> {
    gate: &'a ServerState,
    caller: &'a IncomingPeer,
    class: TrafficClass,
    handlers: JoinSet<ReplyFrame>,
    /// One sender for each in-flight call. Dropping it cancels the handler.
    cancel_handles: HashMap<u64, oneshot::Sender<()>>,
    batch: FrameBatch,
}

impl SharedStream<'_> {
    /// Handles a frame, and any further frames that are already buffered.
    async fn handle_frames(
        &mut self,
        header: FrameHeader,
        body: Bytes,
        reader: &mut FrameReader,
    ) -> Result<(), FrameError> {
        let now = Instant::now();
        self.handle_frame(header, body, now).await?;
        for _ in 1..FRAMES_PER_READ_MAX {
            let Some((header, body)) = reader.buffered_frame()? else { break };
            self.handle_frame(header, body, now).await?;
        }
        Ok(())
    }

    async fn handle_frame(
        &mut self,
        header: FrameHeader,
        body: Bytes,
        now: Instant,
    ) -> Result<(), FrameError> {
        let deadline = now + request_timeout(self.gate, self.class, &header);
        let incoming = self.caller.incoming(self.class, deadline, body);
        match header.kind {
            FrameKind::OneWay => {
                let handler = &self.gate.handler;
                let delivery = AssertUnwindSafe(async { handler.deliver(incoming).await }).catch_unwind();
                // A late message is still delivered, to preserve the order, but a stuck handler must not
                // block the stream.
                let stuck_at = now + self.gate.options.limits(self.class).handling_max;
                match timeout_at(stuck_at.into(), delivery).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => {
                        tracing::error!(class = %self.class, "the handler of a one-way message panicked")
                    }
                    Err(_) => {
                        tracing::error!(class = %self.class, "the handler of a one-way message is stuck")
                    }
                }
            }
            FrameKind::Request => self.start_handler(header.id, deadline, incoming),
            // The request may already have finished.
            FrameKind::Cancel => drop(self.cancel_handles.remove(&header.id)),
            other => return Err(FrameError::UnexpectedKind(other)),
        }
        Ok(())
    }

    /// Starts a handler. One that replies immediately needs no task, unless it must run on the call threads.
    fn start_handler(&mut self, id: u64, deadline: Instant, incoming: IncomingMessage) {
        let Some(permits) = self.caller.try_acquire_permits(self.gate, self.class) else {
            return self.queue_reply(ReplyFrame::empty(id, FrameKind::Overloaded));
        };
        let ServerState { handler, threads, .. } = self.gate;
        let calls = threads.calls().filter(|_| self.class == TrafficClass::Requests);
        let poll_result = catch_unwind(AssertUnwindSafe(|| {
            let mut handler_future = handler.handle(incoming);
            let poll = match calls {
                Some(_) => Poll::Pending,
                None => handler_future.as_mut().poll(&mut Context::from_waker(Waker::noop())),
            };
            (handler_future, poll)
        }));
        match poll_result {
            Ok((_, Poll::Ready(body))) => {
                self.queue_reply(ReplyFrame { id, kind: FrameKind::Reply, body, _permits: Some(permits) });
            }
            Ok((handler_future, Poll::Pending)) => {
                let cancellation = self.register_cancellation(id);
                let reply_future = async move {
                    let (kind, body) = tokio::select! {
                        biased;
                        // The caller will not read this reply.
                        () = cancellation => (FrameKind::Expired, Bytes::new()),
                        finished = run_handler(handler_future, deadline) => finished,
                    };
                    ReplyFrame { id, kind, body, _permits: Some(permits) }
                };
                self.handlers.spawn_on(reply_future, calls.unwrap_or(threads.cluster()));
            }
            Err(_) => {
                tracing::error!(class = %self.class, "peer request handler panicked");
                self.queue_reply(ReplyFrame::empty(id, FrameKind::Failed));
            }
        }
    }

    /// Queues a finished handler's reply. There is none if its runtime has shut down. A panic has already
    /// been turned into a reply.
    fn finish_handler(&mut self, join_result: Result<ReplyFrame, JoinError>) {
        if let Ok(reply) = join_result {
            self.cancel_handles.remove(&reply.id);
            self.queue_reply(reply);
        }
    }

    /// Returns a future that completes when the peer cancels this request.
    fn register_cancellation(&mut self, id: u64) -> impl Future<Output = ()> + use<> {
        let cancel_rx = (self.class == TrafficClass::Requests).then(|| {
            let (cancel_handle, cancel_rx) = oneshot::channel();
            self.cancel_handles.insert(id, cancel_handle);
            cancel_rx
        });
        async move {
            match cancel_rx {
                Some(cancel_rx) => drop(cancel_rx.await),
                None => std::future::pending().await,
            }
        }
    }

    fn queue_reply(&mut self, mut reply: ReplyFrame) {
        check_size(self.gate, self.class, &mut reply);
        self.batch.push(reply.id, reply.kind, 0, reply.body);
    }

    fn batch_has_capacity(&self) -> bool {
        self.batch.len() < REPLIES_PER_WRITE_MAX
    }
}

/// Serves a dedicated stream, which carries one request.
pub(crate) async fn serve_dedicated(
    server: &ServerState,
    caller: &IncomingPeer,
    class: TrafficClass,
    mut send: SendStream,
    receive: RecvStream,
) -> Result<(), FrameError> {
    // Fails only if the connection is closed, which the next step detects.
    let _ = send.set_priority(class.priority());
    let mut reader = FrameReader::new(receive, server.options.limits(class).body_bytes_max);
    let latest = Instant::now() + server.options.limits(class).handling_max;
    let header = match timeout_at(latest.into(), reader.header()).await {
        Ok(Ok(Some(header))) if header.kind == FrameKind::Request => header,
        Ok(Ok(Some(header))) => return Err(FrameError::UnexpectedKind(header.kind)),
        Ok(Err(FrameReadError::Frame(error))) => return Err(error),
        Ok(Ok(None) | Err(FrameReadError::Stream(_) | FrameReadError::Truncated)) | Err(_) => return Ok(()),
    };
    let deadline = Instant::now() + request_timeout(server, class, &header);
    let response = async {
        let Some(_permits) = caller.try_acquire_permits(server, class) else {
            return Ok(Some((FrameKind::Overloaded, Bytes::new())));
        };
        let kib = header.body_bytes.div_ceil(1024).min(server.options.incoming_bytes_max.div_ceil(1024));
        let kib = u32::try_from(kib).unwrap_or(u32::MAX);
        let Ok(_memory) = server.incoming_kib.acquire_many(kib).await else { return Ok(None) };
        let body = match reader.body().await {
            Ok(body) => body,
            Err(FrameReadError::Frame(error)) => return Err(error),
            // The peer cancelled the request, so it does not want a reply.
            Err(FrameReadError::Stream(_) | FrameReadError::Truncated) => return Ok(None),
        };
        let handler = &server.handler;
        let incoming = caller.incoming(class, deadline, body);
        let handler_future = AssertUnwindSafe(async { handler.handle(incoming).await }).catch_unwind();
        Ok(Some(handler_future.await.map_or_else(|_| panic_reply(), |body| (FrameKind::Reply, body))))
    };
    // A caller that stops waiting also stops its stream.
    let stop_signal = send.stopped();
    let cancellation = async {
        if !matches!(class, TrafficClass::Bulk | TrafficClass::Requests) {
            std::future::pending::<()>().await;
        }
        let _ = stop_signal.await;
    };
    let response = tokio::select! {
        response = timeout_at(deadline.into(), response) => {
            response.unwrap_or_else(|_| Ok(Some((FrameKind::Expired, Bytes::new()))))
        }
        () = cancellation => return Ok(()),
    };
    let Some((kind, body)) = response? else { return Ok(()) };
    let mut reply = ReplyFrame { id: header.id, kind, body, _permits: None };
    check_size(server, class, &mut reply);
    let mut batch = FrameBatch::default();
    batch.push(reply.id, reply.kind, 0, reply.body);
    // Limit the write to the request's remaining time, because the caller stops waiting after that.
    let write_max = deadline.saturating_duration_since(Instant::now()).max(REPLY_WRITE_MIN);
    let write_result =
        timeout_at((Instant::now() + write_max).into(), send.write_all_chunks(batch.writes())).await;
    if matches!(write_result, Ok(Ok(()))) {
        // Fails only if the peer has stopped reading.
        let _ = send.finish();
    }
    Ok(())
}

/// The minimum time allowed for writing a reply, because even an `Expired` one is worth sending.
const REPLY_WRITE_MIN: Duration = Duration::from_secs(1);

async fn run_handler(handler_future: BoxFuture<'static, Bytes>, deadline: Instant) -> (FrameKind, Bytes) {
    match timeout_at(deadline.into(), AssertUnwindSafe(handler_future).catch_unwind()).await {
        Ok(Ok(body)) => (FrameKind::Reply, body),
        Ok(Err(_)) => panic_reply(),
        Err(_) => (FrameKind::Expired, Bytes::new()),
    }
}

fn panic_reply() -> (FrameKind, Bytes) {
    tracing::error!("peer request handler panicked");
    (FrameKind::Failed, Bytes::new())
}

/// Replaces a reply that is too large for its class with `Failed`. It is the handler's fault, but the caller
/// must be notified.
fn check_size(server: &ServerState, class: TrafficClass, reply: &mut ReplyFrame) {
    let bytes_max = server.options.limits(class).body_bytes_max;
    if reply.body.len() > bytes_max {
        tracing::error!(%class, bytes = reply.body.len(), bytes_max, "reply to peer request is too large");
        *reply = ReplyFrame::empty(reply.id, FrameKind::Failed);
    }
}

fn request_timeout(server: &ServerState, class: TrafficClass, header: &FrameHeader) -> Duration {
    Duration::from_millis(u64::from(header.deadline_ms)).min(server.options.limits(class).handling_max)
}
