//! An open WebSocket: a subscription whose incoming messages are executed as calls, one at a time.
//!
//! Three futures share the connection's task. `reader` parses frames and queues messages, `calls` executes
//! them, and `writer` sends replies and events. The queues between them are bounded, so a client that sends
//! faster than its messages run is slowed by TCP.
//!
//! The framing is done here, with tungstenite's header codec. Its connection type cannot wait for memory
//! before it buffers a message, retains buffers as large as the largest message, and sends nothing once it
//! has read a close frame, not even the replies to earlier messages.

mod calls;
mod message;
mod outbox;
mod own_waker;
mod reader;
mod writer;

use std::future::pending;
use std::io::Cursor;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use shardloom_objects::limits::WriteLimits;
use shardloom_protocol::live::{CloseFrame, SocketId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::calls::{MessageExecutor, QueuedMessage};
pub(crate) use self::message::opening_message;
use self::message::{CloseReason, Message};
use self::outbox::{Outbox, Output};
use self::own_waker::with_own_waker;
use self::reader::{FrameReader, Incoming, ReadEnd};
use self::writer::FrameWriter;
use super::subscription::{StoredRequest, Subscription, SubscriptionUpdate};
use crate::ingress::connection::takeover::TakenConnection;
use crate::objects::live::closed_sockets::notify_closed;
use crate::server::NodeServer;

/// Maximum total size of the queued messages. A larger message is queued alone. While the queue is full, the
/// node reads nothing, not even pings, so the queue must hold the small updates of a client whose object is
/// busy.
const QUEUED_BYTES_MAX: usize = 64 << 10;
/// The size that a queued message counts for at least.
const MESSAGE_BYTES_MIN: usize = 128;
/// Time that the node's own close frame waits for the running message. It must not delay a shutdown much.
const CALL_GRACE: Duration = Duration::from_secs(5);
/// Time allowed for the closing handshake, in which the client may still be sending a large message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between a delayed handshake and the frames that are already waiting. If one read has both, Node.js'
/// `ws` emits the frames before code that awaits `open` resumes, and TinyBase then skips a synchronization.
const FIRST_FRAME_DELAY: Duration = Duration::from_millis(10);

/// Keeps a socket registered as open until dropped.
struct OpenSocketGuard(Arc<NodeServer>, SocketId);

impl Drop for OpenSocketGuard {
    fn drop(&mut self) {
        self.0.subscriptions.sockets().remove(&self.1);
    }
}

/// When the client gets the response that completes its handshake.
pub(crate) enum Opening {
    /// At once, followed by the reply to the opening query.
    Now(Option<Message>),
    /// With the result of the connect hook, or with the first ping if the hook takes longer.
    AfterConnect,
}

/// Serves a WebSocket until it closes.
pub(crate) async fn serve(connection: TakenConnection, mut subscription: Subscription, opening: Opening) {
    let TakenConnection { io, input: buffered_bytes, response } = connection;
    let request = Arc::clone(&subscription.request);
    let socket = subscription.select_socket();
    request.server.subscriptions.sockets().insert(socket);
    let open = OpenSocketGuard(Arc::clone(&request.server), socket);
    let (read_half, write_half) = tokio::io::split(io);
    // A copy, because the original shares the HTTP connection's buffer.
    let input = Cursor::new(buffered_bytes.to_vec()).chain(read_half);
    drop(buffered_bytes);
    let mut reader = FrameReader::new(input, subscription.message_budget());
    let mut writer = FrameWriter::new(write_half, response);
    let ((queue, messages), (reply_sender, replies)) =
        (mpsc::channel(QUEUED_BYTES_MAX / MESSAGE_BYTES_MIN), mpsc::channel(1));
    let stop_calls = CancellationToken::new();
    let executor = MessageExecutor::new(&subscription, socket, stop_calls.clone());
    // The first close frame of the client or the handler.
    let close_frame = OnceLock::new();
    let relay = async {
        let ((ping_sender, pings), (end_sender, read_end)) = (mpsc::channel(1), oneshot::channel());
        let read = async {
            let end = with_own_waker(pin!(read_messages(&mut reader, &request, queue, ping_sender))).await;
            if let ReadEnd::Closed(reason) = &end {
                close_frame.get_or_init(|| reason.to_frame());
            }
            let is_disconnected = end == ReadEnd::Disconnected;
            let _ = end_sender.send(end);
            // After a close frame, the connection's write timeout ends a writer that is stuck.
            if is_disconnected { sleep(CLOSE_TIMEOUT).await } else { pending().await }
        };
        let outbox = Outbox::new(replies, pings, read_end);
        let reason = tokio::select! {
            reason = write_messages(
                &mut writer, subscription, socket, opening, outbox, stop_calls, &close_frame,
            ) => reason.ok().flatten(),
            // The writer is stuck, because the client does not read.
            () = read => None,
        };
        if let Some(reason) = reason {
            let _ = timeout(CLOSE_TIMEOUT, Box::pin(close(&mut reader, &mut writer, reason))).await;
        }
        drop((reader, writer));
    };
    let execute = async {
        let is_watched = with_own_waker(pin!(executor.run(messages, reply_sender))).await;
        // Unregister only after the last call: from here on, the owner may detect the close by itself.
        drop(open);
        if is_watched {
            Box::pin(notify_closed(&request.server, request.object(), socket, close_frame.get())).await;
        }
    };
    tokio::join!(relay, execute);
}

/// Queues the client's messages until it closes the socket or breaks the protocol.
async fn read_messages(
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    request: &StoredRequest,
    queue: mpsc::Sender<QueuedMessage>,
    pings: mpsc::Sender<Bytes>,
) -> ReadEnd {
    let queued_bytes = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
    loop {
        // A send fails only if the socket is closing.
        match reader.next(|| message_bytes_max(request)).await {
            Ok(Incoming::Ping(payload)) => drop(pings.send(payload).await),
            Ok(Incoming::Message(message, reservation)) => {
                let bytes = message.data.len().clamp(MESSAGE_BYTES_MIN, QUEUED_BYTES_MAX);
                let permit = Arc::clone(&queued_bytes).acquire_many_owned(bytes as u32).await.ok();
                drop(queue.send(QueuedMessage { message, memory: (permit, reservation) }).await);
                if bytes == QUEUED_BYTES_MAX {
                    // One client must not reserve the memory for a second large message while this one waits.
                    drop(queued_bytes.acquire().await);
                }
            }
            Err(end) => return end,
        }
    }
}

/// Returns the current limit on a message from the client.
fn message_bytes_max(request: &StoredRequest) -> usize {
    let (server, view) = (&request.server, request.server.cluster.view());
    let limits = view.workloads.get(&request.target.workload).map(|workload| workload.spec.limits);
    let event_bytes = WriteLimits::from_workload(&limits.unwrap_or_default()).event_bytes;
    u64::from(event_bytes).min(server.limits.body_bytes_max) as usize
}

/// Sends replies, events, pings and pongs. Returns the reason for closing, or `None` if the connection is
/// lost.
async fn write_messages(
    writer: &mut FrameWriter<impl AsyncWrite + Unpin>,
    subscription: Subscription,
    socket: SocketId,
    opening: Opening,
    mut outbox: Outbox,
    stop_calls: CancellationToken,
    close_frame: &OnceLock<CloseFrame>,
) -> std::io::Result<Option<CloseReason>> {
    // No frame may overtake the reply to the connect hook.
    let (mut awaits_connect_reply, mut has_connected) = (subscription.has_hooks, false);
    let mut updates = pin!(subscription.into_updates());
    let mut delays_handshake = matches!(opening, Opening::AfterConnect);
    if let Opening::Now(first) = opening {
        writer.send(first).await?;
    }
    let reason = loop {
        tokio::select! {
            biased;
            output = outbox.next() => match output {
                Output::Pong(payload) => writer.pong(payload).await?,
                Output::Ping => writer.ping().await?,
                Output::Reply(Ok(reply)) => {
                    awaits_connect_reply = false;
                    if std::mem::take(&mut delays_handshake) {
                        writer.send(None).await?;
                        Box::pin(sleep(FIRST_FRAME_DELAY)).await;
                    }
                    writer.send(reply).await?;
                }
                Output::Reply(Err(reason)) => return Ok(Some(reason)),
                Output::End(ReadEnd::Closed(reason) | ReadEnd::Rejected(reason)) => break reason,
                Output::End(ReadEnd::Disconnected) => return Ok(None),
            },
            Some(update) = updates.next(), if !(has_connected && awaits_connect_reply) => match update {
                SubscriptionUpdate::Events(events) => {
                    writer.send(events.into_iter().map(|(_, event)| event.into())).await?;
                }
                SubscriptionUpdate::Closed(other) if other != socket => {}
                SubscriptionUpdate::Heartbeat(_) => {}
                SubscriptionUpdate::Connected => has_connected = true,
                SubscriptionUpdate::Close(frame) => {
                    close_frame.get_or_init(|| frame.clone());
                    break frame.into();
                }
                SubscriptionUpdate::State(..) | SubscriptionUpdate::Closed(_) => break CloseReason::reload(),
                SubscriptionUpdate::End(end) => break end.into(),
            },
        }
    };
    // The client may reconnect and read the state, and no message of this connection should run after that.
    stop_calls.cancel();
    let deadline = Instant::now() + CALL_GRACE;
    while let Ok(Some(Ok(reply))) = tokio::time::timeout_at(deadline, outbox.replies.recv()).await {
        writer.send(reply).await?;
    }
    Ok(Some(reason))
}

/// Sends a close frame and ends the connection. Unread input would reset the connection, and the client would
/// lose the close frame.
async fn close(
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    writer: &mut FrameWriter<impl AsyncWrite + Unpin>,
    reason: CloseReason,
) -> std::io::Result<()> {
    writer.close(&reason).await?;
    // RFC 6455 lets the client answer before the server closes its side.
    let has_more = reader.has_ended() || reader.discard().await;
    writer.shut_down().await?;
    while has_more && reader.discard().await {}
    Ok(())
}
