//! The dialling side of one connection: requests and one-way messages go out, replies come back.
//!
//! Each class has one shared stream, opened when first used. A single task per stream writes what is queued,
//! with many frames per write, and passes replies to their callers. Large bodies take a stream of their own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn::SendStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use crate::class::Class;
use crate::error::{Delivery, TransportError};
use crate::frame::{Batch, FrameError, Kind, Use, encode_stream_head};
use crate::options::PeerOptions;
use crate::own_stream::request_on_own_stream;
use crate::reader::{FrameReader, ReadFailure};
use crate::threads::Threads;
use crate::tunnel::Tunnel;
use crate::wire::{Wire, close_code, left_ms, outcome, takes_withdrawals};

/// Frames taken from the queue for one write.
const FRAMES_PER_WRITE_MAX: usize = 256;

/// How long a replaced connection stays open for one-way messages that are queued or on their way: many round
/// trips.
const LINGER: Duration = Duration::from_secs(1);
/// How long it may wait for replies after that: as long as a forwarded call may take.
const RETIRED_MAX: Duration = Duration::from_secs(300);

/// A connection that this node has dialled, and the streams on it.
pub(crate) struct Link {
    pub(crate) wire: Wire,
    /// The SHA-256 of the certificate that this node presented there.
    pub(crate) shown: [u8; 32],
    /// Whether the far end understands that a caller has disconnected.
    withdraws: bool,
    shared: [OnceLock<Queue>; Class::ALL.len()],
    tasks: Mutex<JoinSet<()>>,
    options: Arc<PeerOptions>,
    threads: Threads,
}

/// The way to a shared stream.
struct Queue {
    frames: mpsc::Sender<Outgoing>,
    /// Space for one-way messages, in KiB. Requests need none, because their callers hold their bodies
    /// anyway.
    room_kib: Arc<Semaphore>,
}

/// A frame on its way to the wire.
struct Outgoing {
    body: Bytes,
    deadline: Instant,
    whose: Whose,
}

enum Whose {
    /// A request, and who waits for its reply.
    Asked(Waiter),
    /// A one-way message, and its room in the queue.
    OneWay { _room: OwnedSemaphorePermit },
    /// The caller of the request with this id has disconnected.
    Withdrawn(u64),
}

/// The caller that waits for a reply. Its place among the requests under way is released when the reply
/// arrives, not when the caller stops waiting, because the peer is busy until then.
struct Waiter {
    reply: oneshot::Sender<Result<Bytes, TransportError>>,
    /// The id of its frame, or [`NOT_SENT`].
    sent: Arc<AtomicU64>,
    _place: OwnedSemaphorePermit,
}

/// In place of a frame's id.
const NOT_SENT: u64 = u64::MAX;

/// The caller's side of a request.
struct Asked<'a> {
    replied: oneshot::Receiver<Result<Bytes, TransportError>>,
    sent: Arc<AtomicU64>,
    /// Where to report that the caller has disconnected, if the far end understands it.
    queue: Option<&'a mpsc::Sender<Outgoing>>,
    deadline: Instant,
}

impl Asked<'_> {
    /// Stops waiting. Returns the id under which the request was sent, if it was.
    fn give_up(&mut self) -> Option<u64> {
        // Either the writer sees that the caller has disconnected and does not send, or we see that it has
        // sent.
        self.replied.close();
        fence(Ordering::SeqCst);
        Some(self.sent.load(Ordering::SeqCst)).filter(|id| *id != NOT_SENT)
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.queue
            && let Some(id) = self.give_up()
        {
            // If the queue is full, the far end completes a request that nobody waits for.
            let _ = queue.try_send(Outgoing {
                body: Bytes::new(),
                deadline: self.deadline,
                whose: Whose::Withdrawn(id),
            });
        }
    }
}

/// Who waits, by frame id; none once the stream has ended.
type Waiting = Mutex<Option<HashMap<u64, Waiter>>>;

impl Link {
    pub(crate) fn new(wire: Wire, shown: [u8; 32], options: Arc<PeerOptions>, threads: Threads) -> Link {
        let withdraws = takes_withdrawals(&wire.connection);
        Link { wire, shown, withdraws, shared: Default::default(), tasks: Mutex::default(), options, threads }
    }

    pub(crate) async fn request(
        &self,
        class: Class,
        body: Bytes,
        deadline: Instant,
        place: OwnedSemaphorePermit,
    ) -> Result<Bytes, TransportError> {
        if class == Class::Bulk || class == Class::Join || body.len() > self.options.shared_body_bytes_max {
            // Boxed, since every small request would carry the room for it.
            return Box::pin(request_on_own_stream(&self.wire, &self.options, class, body, deadline)).await;
        }
        let (reply, replied) = oneshot::channel();
        let sent = Arc::new(AtomicU64::new(NOT_SENT));
        let waiter = Waiter { reply, sent: Arc::clone(&sent), _place: place };
        self.put(class, Outgoing { body, deadline, whose: Whose::Asked(waiter) }).await?;
        let queue = (class == Class::Requests && self.withdraws).then(|| &self.queue(class).frames);
        let mut asked = Asked { replied, sent, queue, deadline };
        let replied = timeout_at(deadline.into(), &mut asked.replied).await;
        // The far end gives up by itself at the deadline.
        asked.queue = None;
        match replied {
            Ok(Ok(result)) => result,
            // The stream's task has dropped the message unsent.
            Ok(Err(_)) => Err(self.wire.lost(Delivery::NotSent)),
            Err(_) => {
                let delivery = if asked.give_up().is_some() { Delivery::Unknown } else { Delivery::NotSent };
                Err(TransportError::Deadline { delivery })
            }
        }
    }

    /// Opens a tunnel. The far end hears of it with the first bytes.
    pub(crate) async fn tunnel(&self, place: OwnedSemaphorePermit) -> Result<Tunnel, TransportError> {
        let lost = || self.wire.lost(Delivery::NotSent);
        let (mut send, receive) = self.wire.connection.open_bi().await.map_err(|_| lost())?;
        // Fails only when the connection is gone, which the write notices.
        let _ = send.set_priority(Class::Bulk.priority());
        let head = encode_stream_head(Class::Requests, Use::Tunnel);
        send.write_all(&head).await.map_err(|_| lost())?;
        Ok(Tunnel::new(receive, send, place))
    }

    pub(crate) async fn send(
        &self,
        class: Class,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(), TransportError> {
        let room = Arc::clone(&self.queue(class).room_kib);
        let kib = body.len().clamp(1, self.options.queued_bytes_max).div_ceil(1024);
        let kib = u32::try_from(kib).unwrap_or(u32::MAX);
        match timeout_at(deadline.into(), room.acquire_many_owned(kib)).await {
            Ok(Ok(room)) => {
                self.put(class, Outgoing { body, deadline, whose: Whose::OneWay { _room: room } }).await
            }
            Ok(Err(_)) => Err(self.wire.lost(Delivery::NotSent)),
            Err(_) => Err(TransportError::Deadline { delivery: Delivery::NotSent }),
        }
    }

    async fn put(&self, class: Class, outgoing: Outgoing) -> Result<(), TransportError> {
        let deadline = outgoing.deadline;
        let queue = &self.queue(class).frames;
        match queue.try_send(outgoing) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(self.wire.lost(Delivery::NotSent)),
            Err(mpsc::error::TrySendError::Full(outgoing)) => {
                match timeout_at(deadline.into(), queue.send(outgoing)).await {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(_)) => Err(self.wire.lost(Delivery::NotSent)),
                    Err(_) => Err(TransportError::Deadline { delivery: Delivery::NotSent }),
                }
            }
        }
    }

    fn queue(&self, class: Class) -> &Queue {
        self.shared[class.index()].get_or_init(|| self.open_shared(class))
    }

    fn open_shared(&self, class: Class) -> Queue {
        let limits = self.options.limits(class);
        let (frames, queued) = mpsc::channel(limits.in_flight_max);
        let room_kib = Arc::new(Semaphore::new(self.options.queued_bytes_max.div_ceil(1024)));
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        let stream = run_shared(self.wire.clone(), class, queued, limits.body_bytes_max);
        self.threads.spawn_for(class, &mut tasks, stream);
        Queue { frames, room_kib }
    }
}

/// Closes a connection that has been replaced: what is queued is still sent, and callers get their replies.
pub(crate) async fn retire(link: Arc<Link>) {
    let connection = link.wire.connection.clone();
    // It closes when its last user is done.
    if timeout_at((Instant::now() + LINGER).into(), connection.closed()).await.is_err() {
        drop(link);
        if timeout_at((Instant::now() + RETIRED_MAX).into(), connection.closed()).await.is_err() {
            connection.close(close_code::ORDERLY, b"replaced by another connection");
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.wire.connection.close(close_code::ORDERLY, b"no longer used");
    }
}

/// Runs a shared stream to its end, then tells all waiting callers.
async fn run_shared(wire: Wire, class: Class, mut queued: mpsc::Receiver<Outgoing>, body_bytes_max: usize) {
    let waiting: Waiting = Mutex::new(Some(HashMap::new()));
    let ended = async {
        let (mut send, receive) = wire.connection.open_bi().await.map_err(|_| None)?;
        // Fails only when the connection is closed, which the next step notices.
        let _ = send.set_priority(class.priority());
        send.write_all(&encode_stream_head(class, Use::Shared)).await.map_err(|_| None)?;
        let reader = FrameReader::new(receive, body_bytes_max);
        tokio::select! {
            ended = write_queued(&mut queued, &waiting, send) => ended,
            ended = read_replies(class, &waiting, reader) => ended,
        }
    };
    let failure: Result<(), Option<FrameError>> = ended.await;
    // A connection that is gone already keeps its reason.
    if let (Err(failure), None) = (failure, wire.connection.close_reason()) {
        let reason = failure.map_or_else(|| "a shared stream ended".to_owned(), |error| error.to_string());
        wire.connection.close(close_code::PROTOCOL, reason.as_bytes());
    }
    queued.close();
    let left = waiting.lock().unwrap_or_else(PoisonError::into_inner).take();
    for waiter in left.into_iter().flatten().map(|(_, waiter)| waiter) {
        // A caller that has stopped waiting needs no answer.
        let _ = waiter.reply.send(Err(wire.lost(Delivery::Unknown)));
    }
}

/// Writes what is queued until the link is dropped.
async fn write_queued(
    queued: &mut mpsc::Receiver<Outgoing>,
    waiting: &Waiting,
    mut send: SendStream,
) -> Result<(), Option<FrameError>> {
    let mut next_id = 0;
    let mut taken = Vec::new();
    let mut batch = Batch::default();
    loop {
        if queued.recv_many(&mut taken, FRAMES_PER_WRITE_MAX).await == 0 {
            return Ok(());
        }
        // Yields first to tasks that are about to queue more: a write costs packets and system calls, not
        // bytes. Who sends one way has gathered already.
        if !matches!(taken[0].whose, Whose::OneWay { .. }) {
            tokio::task::yield_now().await;
        }
        while taken.len() < FRAMES_PER_WRITE_MAX
            && let Ok(outgoing) = queued.try_recv()
        {
            taken.push(outgoing);
        }
        let now = Instant::now();
        {
            let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(waiting) = waiting.as_mut() else { return Err(None) };
            for Outgoing { body, deadline, whose } in taken.drain(..) {
                let deadline_ms = left_ms(deadline, now);
                let waiter = match whose {
                    Whose::Asked(waiter) => waiter,
                    Whose::OneWay { .. } => {
                        batch.push(next_id, Kind::OneWay, deadline_ms, body);
                        continue;
                    }
                    Whose::Withdrawn(id) => {
                        batch.push(id, Kind::Withdrawn, deadline_ms, body);
                        continue;
                    }
                };
                // This includes the id of a request that is not sent: its caller may still withdraw it, and
                // no other request may have that id.
                let id = next_id;
                next_id += 1;
                waiter.sent.store(id, Ordering::SeqCst);
                fence(Ordering::SeqCst);
                if waiter.reply.is_closed() {
                    continue;
                }
                batch.push(id, Kind::Request, deadline_ms, body);
                waiting.insert(id, waiter);
            }
        }
        let writes = batch.writes();
        send.write_all_chunks(writes).await.map_err(|_| None)?;
        writes.clear();
    }
}

/// Hands replies to those who wait for them.
async fn read_replies(
    class: Class,
    waiting: &Waiting,
    mut reader: FrameReader,
) -> Result<(), Option<FrameError>> {
    let mut arrived = Vec::new();
    loop {
        match reader.frame().await {
            Ok(Some(frame)) => arrived.push(frame),
            Ok(None) | Err(ReadFailure::Stream(_) | ReadFailure::CutOff) => return Err(None),
            Err(ReadFailure::Frame(error)) => return Err(Some(error)),
        }
        while let Some(frame) = reader.frame_at_hand().map_err(Some)? {
            arrived.push(frame);
        }
        let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(waiting) = waiting.as_mut() else { return Err(None) };
        for (head, body) in arrived.drain(..) {
            if let Some(waiter) = waiting.remove(&head.id) {
                // A late reply whose caller has stopped waiting is dropped here.
                let _ = waiter.reply.send(outcome(class, head, body).map_err(Some)?);
            }
        }
    }
}
