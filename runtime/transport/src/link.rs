//! The client side of a connection, which sends requests and one-way messages and receives replies.
//!
//! Each class has one shared stream, opened on first use. One task per stream writes the queued frames in
//! batches and passes replies to their callers. Large bodies use a dedicated stream.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::SendStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout, timeout_at};

use crate::class::TrafficClass;
use crate::connection::{CloseGuard, PeerConnection, close_code, remaining_ms, reply_result};
use crate::dedicated_stream::request_on_dedicated_stream;
use crate::error::{Delivery, TransportError};
use crate::frame::{FrameBatch, FrameError, FrameKind, StreamType, encode_stream_header};
use crate::options::PeerOptions;
use crate::reader::{FrameReadError, FrameReader};
use crate::threads::NodeThreads;
use crate::tunnel::Tunnel;
use crate::turn::Phase;

/// The maximum number of frames in one write.
const FRAMES_PER_WRITE_MAX: usize = 256;

/// How long a replaced connection stays open for one-way messages that are queued or in flight. Enough for
/// many round trips.
pub(crate) const LINGER: Duration = Duration::from_secs(1);
/// How long a replaced connection then waits for replies. This is the longest that a forwarded call may take.
const RETIRED_REPLY_TIMEOUT: Duration = Duration::from_secs(300);

/// A link's claim on its connection.
pub(crate) enum LinkOrigin {
    Dialled {
        _guard: Arc<CloseGuard>,
    },
    /// Dropping the stream of the [offer](crate::offer) returns the connection.
    Borrowed {
        _offer: SendStream,
    },
}

/// A connection, and the streams that this node has opened on it.
pub(crate) struct PeerLink {
    pub(crate) conn: PeerConnection,
    /// The SHA-256 of the certificate that this node presented on the connection.
    pub(crate) fingerprint: [u8; 32],
    origin: LinkOrigin,
    /// A channel with one receiver per open tunnel. It closes when the link is dropped.
    users: watch::Sender<()>,
    shared: [OnceLock<SendQueue>; TrafficClass::ALL.len()],
    tasks: Mutex<JoinSet<()>>,
    options: Arc<PeerOptions>,
    threads: NodeThreads,
}

/// The send queue of a shared stream.
struct SendQueue {
    frames: mpsc::Sender<OutgoingFrame>,
    /// Capacity for one-way messages, in KiB. Requests need none, because their callers hold their bodies
    /// anyway.
    capacity_kib: Arc<Semaphore>,
}

/// A frame waiting to be written.
struct OutgoingFrame {
    body: Bytes,
    deadline: Instant,
    kind: OutgoingKind,
}

enum OutgoingKind {
    /// A request and the caller that waits for its reply.
    Request(ReplyWaiter),
    /// A one-way message and its share of the queue's capacity.
    OneWay { _capacity: OwnedSemaphorePermit },
    /// The caller of the request with this ID has disconnected.
    Cancel(u64),
}

/// A caller that waits for a reply. Its in-flight permit is released when the reply arrives, not when the
/// caller stops waiting, because the peer is busy until then.
struct ReplyWaiter {
    reply: oneshot::Sender<Result<Bytes, TransportError>>,
    /// The request's frame ID, or [`NOT_SENT`].
    frame_id: Arc<AtomicU64>,
    _permit: OwnedSemaphorePermit,
}

/// The frame ID of a request that has not been sent.
const NOT_SENT: u64 = u64::MAX;

/// The caller's side of a request.
struct PendingRequest<'a> {
    reply_rx: oneshot::Receiver<Result<Bytes, TransportError>>,
    frame_id: Arc<AtomicU64>,
    /// The queue for a cancel frame, if the peer supports cancellation.
    queue: Option<&'a mpsc::Sender<OutgoingFrame>>,
    deadline: Instant,
}

impl PendingRequest<'_> {
    /// Stops waiting. Returns the request's frame ID, if it was sent.
    fn stop_waiting(&mut self) -> Option<u64> {
        // Either the writer sees that the caller has disconnected and does not send the request, or we see
        // that it was sent.
        self.reply_rx.close();
        fence(Ordering::SeqCst);
        Some(self.frame_id.load(Ordering::SeqCst)).filter(|id| *id != NOT_SENT)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.queue
            && let Some(id) = self.stop_waiting()
        {
            // If the queue is full, the peer completes a request that nobody is waiting for.
            let _ = queue.try_send(OutgoingFrame {
                body: Bytes::new(),
                deadline: self.deadline,
                kind: OutgoingKind::Cancel(id),
            });
        }
    }
}

/// The waiting callers by frame ID. `None` once the stream has ended.
type WaiterMap = Mutex<Option<HashMap<u64, ReplyWaiter>>>;

impl PeerLink {
    pub(crate) fn new(
        conn: PeerConnection,
        origin: LinkOrigin,
        fingerprint: [u8; 32],
        options: Arc<PeerOptions>,
        threads: NodeThreads,
    ) -> PeerLink {
        PeerLink {
            conn,
            fingerprint,
            origin,
            users: watch::Sender::new(()),
            shared: Default::default(),
            tasks: Mutex::default(),
            options,
            threads,
        }
    }

    pub(crate) async fn request(
        &self,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
        permit: OwnedSemaphorePermit,
    ) -> Result<Bytes, TransportError> {
        if class == TrafficClass::Bulk
            || class == TrafficClass::Join
            || body.len() > self.options.shared_body_bytes_max
        {
            // Boxed, so that it does not enlarge the future of every small request.
            return Box::pin(request_on_dedicated_stream(&self.conn, &self.options, class, body, deadline))
                .await;
        }
        let (reply, reply_rx) = oneshot::channel();
        let frame_id = Arc::new(AtomicU64::new(NOT_SENT));
        let waiter = ReplyWaiter { reply, frame_id: Arc::clone(&frame_id), _permit: permit };
        self.enqueue(class, OutgoingFrame { body, deadline, kind: OutgoingKind::Request(waiter) }).await?;
        let queue = (class == TrafficClass::Requests).then(|| &self.queue(class).frames);
        let mut pending = PendingRequest { reply_rx, frame_id, queue, deadline };
        let result = timeout_at(deadline.into(), &mut pending.reply_rx).await;
        // The peer cancels the request itself at the deadline.
        pending.queue = None;
        match result {
            Ok(Ok(result)) => result,
            // The stream's task dropped the message without sending it.
            Ok(Err(_)) => Err(self.conn.closed_error(Delivery::NotSent)),
            Err(_) => {
                let delivery =
                    if pending.stop_waiting().is_some() { Delivery::Unknown } else { Delivery::NotSent };
                Err(TransportError::Deadline { delivery })
            }
        }
    }

    /// Opens a tunnel. The peer learns of it when the first bytes arrive.
    pub(crate) async fn tunnel(&self, permit: OwnedSemaphorePermit) -> Result<Tunnel, TransportError> {
        let closed_error = || self.conn.closed_error(Delivery::NotSent);
        let (mut send, receive) = self.conn.connection.open_bi().await.map_err(|_| closed_error())?;
        // Fails only if the connection is closed, which the write detects.
        let _ = send.set_priority(TrafficClass::Bulk.priority());
        let header = encode_stream_header(TrafficClass::Requests, StreamType::Tunnel);
        send.write_all(&header).await.map_err(|_| closed_error())?;
        Ok(Tunnel::new(receive, send, permit, Some(self.users.subscribe())))
    }

    pub(crate) async fn send(
        &self,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(), TransportError> {
        let capacity = Arc::clone(&self.queue(class).capacity_kib);
        let kib = self.queued_kib(&body);
        match timeout_at(deadline.into(), capacity.acquire_many_owned(kib)).await {
            Ok(Ok(capacity)) => {
                self.enqueue(
                    class,
                    OutgoingFrame { body, deadline, kind: OutgoingKind::OneWay { _capacity: capacity } },
                )
                .await
            }
            Ok(Err(_)) => Err(self.conn.closed_error(Delivery::NotSent)),
            Err(_) => Err(TransportError::Deadline { delivery: Delivery::NotSent }),
        }
    }

    /// Queues a one-way message if that takes no wait, and returns the message otherwise.
    pub(crate) fn try_send(&self, class: TrafficClass, body: Bytes, deadline: Instant) -> Result<(), Bytes> {
        let queue = self.queue(class);
        let Ok(capacity) = Arc::clone(&queue.capacity_kib).try_acquire_many_owned(self.queued_kib(&body))
        else {
            return Err(body);
        };
        let frame = OutgoingFrame { body, deadline, kind: OutgoingKind::OneWay { _capacity: capacity } };
        queue.frames.try_send(frame).map_err(|error| error.into_inner().body)
    }

    fn queued_kib(&self, body: &Bytes) -> u32 {
        let kib = body.len().clamp(1, self.options.queued_bytes_max).div_ceil(1024);
        u32::try_from(kib).unwrap_or(u32::MAX)
    }

    async fn enqueue(&self, class: TrafficClass, outgoing: OutgoingFrame) -> Result<(), TransportError> {
        let deadline = outgoing.deadline;
        let queue = &self.queue(class).frames;
        match queue.try_send(outgoing) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(self.conn.closed_error(Delivery::NotSent)),
            Err(mpsc::error::TrySendError::Full(outgoing)) => {
                match timeout_at(deadline.into(), queue.send(outgoing)).await {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(_)) => Err(self.conn.closed_error(Delivery::NotSent)),
                    Err(_) => Err(TransportError::Deadline { delivery: Delivery::NotSent }),
                }
            }
        }
    }

    fn queue(&self, class: TrafficClass) -> &SendQueue {
        self.shared[class.index()].get_or_init(|| self.open_shared(class))
    }

    fn open_shared(&self, class: TrafficClass) -> SendQueue {
        let limits = self.options.limits(class);
        let (frames, frames_rx) = mpsc::channel(limits.in_flight_max);
        let capacity_kib = Arc::new(Semaphore::new(self.options.queued_bytes_max.div_ceil(1024)));
        let mut tasks = self.tasks.lock();
        let stream =
            run_shared(self.conn.clone(), self.threads.clone(), class, frames_rx, limits.body_bytes_max);
        self.threads.spawn_for(class, &mut tasks, stream);
        SendQueue { frames, capacity_kib }
    }
}

/// Gracefully closes a replaced connection. Queued messages are still sent, and callers get their replies.
pub(crate) async fn retire(link: Arc<PeerLink>) {
    let connection = link.conn.connection.clone();
    if timeout(LINGER, connection.closed()).await.is_ok() {
        return;
    }
    let is_borrowed = matches!(link.origin, LinkOrigin::Borrowed { .. });
    let mut users = link.users.subscribe();
    drop(link);
    tokio::select! {
        _ = connection.closed() => {}
        // The peer may keep using a connection that it has dialled.
        _ = users.changed(), if is_borrowed => {}
        () = sleep(RETIRED_REPLY_TIMEOUT) => {
            connection.close(close_code::NORMAL, b"replaced by another connection");
        }
    }
}

/// Drops a link that an offer has replaced. A dialled link stays open until its tunnels have closed.
pub(crate) async fn release(link: Arc<PeerLink>) {
    sleep(LINGER).await;
    // The peer is retiring an earlier offer, and must not wait for tunnels.
    if matches!(link.origin, LinkOrigin::Dialled { .. }) {
        link.users.closed().await;
        // The end of the last tunnel may still be in flight.
        sleep(LINGER).await;
    }
}

/// Runs a shared stream until it ends, then fails all waiting callers.
async fn run_shared(
    conn: PeerConnection,
    threads: NodeThreads,
    class: TrafficClass,
    mut frames_rx: mpsc::Receiver<OutgoingFrame>,
    body_bytes_max: usize,
) {
    let waiters: WaiterMap = Mutex::new(Some(HashMap::new()));
    let result = async {
        let (mut send, receive) = conn.connection.open_bi().await.map_err(|_| None)?;
        // Fails only if the connection is closed, which the next step detects.
        let _ = send.set_priority(class.priority());
        send.write_all(&encode_stream_header(class, StreamType::Shared)).await.map_err(|_| None)?;
        let reader = FrameReader::new(receive, body_bytes_max);
        tokio::select! {
            result = write_queued(&threads, &mut frames_rx, &waiters, send) => result,
            result = read_replies(class, &waiters, reader) => result,
        }
    };
    let failure: Result<(), Option<FrameError>> = result.await;
    // A connection that is already closed keeps its original reason.
    if let (Err(failure), None) = (failure, conn.connection.close_reason()) {
        let reason = failure.map_or_else(|| "a shared stream ended".to_owned(), |error| error.to_string());
        conn.connection.close(close_code::PROTOCOL, reason.as_bytes());
    }
    frames_rx.close();
    let remaining = waiters.lock().take();
    for waiter in remaining.into_iter().flatten().map(|(_, waiter)| waiter) {
        // A caller that has stopped waiting needs no answer.
        let _ = waiter.reply.send(Err(conn.closed_error(Delivery::Unknown)));
    }
}

/// Writes queued frames until the link is dropped.
async fn write_queued(
    threads: &NodeThreads,
    frames_rx: &mut mpsc::Receiver<OutgoingFrame>,
    waiters: &WaiterMap,
    mut send: SendStream,
) -> Result<(), Option<FrameError>> {
    let mut next_id = 0;
    let mut frames = Vec::new();
    let mut batch = FrameBatch::default();
    loop {
        if frames_rx.recv_many(&mut frames, FRAMES_PER_WRITE_MAX).await == 0 {
            return Ok(());
        }
        threads.wait_for(Phase::Send).await;
        while frames.len() < FRAMES_PER_WRITE_MAX
            && let Ok(outgoing) = frames_rx.try_recv()
        {
            frames.push(outgoing);
        }
        let now = Instant::now();
        {
            let mut waiters = waiters.lock();
            let Some(waiters) = waiters.as_mut() else { return Err(None) };
            for OutgoingFrame { body, deadline, kind } in frames.drain(..) {
                let deadline_ms = remaining_ms(deadline, now);
                let waiter = match kind {
                    OutgoingKind::Request(waiter) => waiter,
                    OutgoingKind::OneWay { .. } => {
                        batch.push(next_id, FrameKind::OneWay, deadline_ms, body);
                        continue;
                    }
                    OutgoingKind::Cancel(id) => {
                        batch.push(id, FrameKind::Cancel, deadline_ms, body);
                        continue;
                    }
                };
                // Use up an ID even if the request is not sent. Its caller may still cancel it, so no other
                // request may have that ID.
                let id = next_id;
                next_id += 1;
                waiter.frame_id.store(id, Ordering::SeqCst);
                fence(Ordering::SeqCst);
                if waiter.reply.is_closed() {
                    continue;
                }
                batch.push(id, FrameKind::Request, deadline_ms, body);
                waiters.insert(id, waiter);
            }
        }
        let writes = batch.writes();
        send.write_all_chunks(writes).await.map_err(|_| None)?;
        writes.clear();
    }
}

/// Passes replies to their waiting callers.
async fn read_replies(
    class: TrafficClass,
    waiters: &WaiterMap,
    mut reader: FrameReader,
) -> Result<(), Option<FrameError>> {
    let mut arrived_replies = Vec::new();
    loop {
        match reader.frame().await {
            Ok(Some(frame)) => arrived_replies.push(frame),
            Ok(None) | Err(FrameReadError::Stream(_) | FrameReadError::Truncated) => return Err(None),
            Err(FrameReadError::Frame(error)) => return Err(Some(error)),
        }
        while let Some(frame) = reader.buffered_frame().map_err(Some)? {
            arrived_replies.push(frame);
        }
        let mut waiters = waiters.lock();
        let Some(waiters) = waiters.as_mut() else { return Err(None) };
        for (header, body) in arrived_replies.drain(..) {
            if let Some(waiter) = waiters.remove(&header.id) {
                // A late reply whose caller has stopped waiting is dropped here.
                let _ = waiter.reply.send(reply_result(class, header, body).map_err(Some)?);
            }
        }
    }
}
