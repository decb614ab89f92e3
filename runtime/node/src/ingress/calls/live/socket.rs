//! An open WebSocket: a subscription whose incoming messages are executed as calls, one at a time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use shardloom_objects::sockets::when_closed;
use shardloom_protocol::call::Executed;
use shardloom_protocol::live::{SocketContext, SocketId};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::subscription::{StoredRequest, Subscription, SubscriptionEnd, SubscriptionUpdate};
use crate::calls::in_flight::InFlightPermit;
use crate::calls::outcome::failure_problem;
use crate::calls::request::CallKind;
use crate::ingress::calls::record_metrics;
use crate::ingress::connection::takeover::Duplex;
use crate::objects::live::closed_sockets::notify_closed;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// Maximum size of a client's message. Every socket may hold one partially read message, and the limit for
/// events is even lower.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Maximum size of an outgoing frame. The library keeps a buffer as large as the largest frame.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// Maximum number of queued messages. The node stops reading while the queue is full.
const QUEUED_MAX: usize = 16;
/// Size of the read buffer, which every socket holds even when idle.
const READ_BYTES: usize = 1 << 10;
/// Interval between pings. Proxies close idle connections after a minute or less.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// Time without any frame from the client after which the socket is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for the client to complete the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

type ClientWebSocket = WebSocketStream<Box<dyn Duplex>>;
/// A queued message and its in-flight reservation.
type QueuedMessage = Result<(Bytes, InFlightPermit), Problem>;
/// The code and reason of a close frame.
type CloseReason = (CloseCode, &'static str);

const GOING_AWAY: CloseReason = (CloseCode::Away, "this node no longer serves the connection");
const ACCESS_DENIED: CloseReason = (CloseCode::Policy, "access is no longer allowed");
const RESTART: CloseReason = (CloseCode::Restart, "reconnect and reload the state");

/// Keeps a socket registered as open until dropped.
struct OpenSocketGuard(Arc<NodeServer>, SocketId);

impl Drop for OpenSocketGuard {
    fn drop(&mut self) {
        self.0.subscriptions.sockets().remove(&self.1);
    }
}

/// Serves a WebSocket until it closes. `buffered_bytes` holds the bytes read after the upgrade request, and
/// `first` is the reply to that request.
pub(crate) async fn serve(
    io: Box<dyn Duplex>,
    buffered_bytes: Bytes,
    subscription: Subscription,
    first: Bytes,
) {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
        .max_message_size(Some(MESSAGE_BYTES_MAX));
    let mut websocket =
        ClientWebSocket::from_partially_read(io, buffered_bytes.into(), Role::Server, Some(config)).await;
    let (stored_request, socket) = (Arc::clone(&subscription.request), SocketId(rand::random()));
    stored_request.server.subscriptions.sockets().insert(socket);
    let open = OpenSocketGuard(Arc::clone(&stored_request.server), socket);
    let ((queue, messages), (replies, reply_receiver)) = (mpsc::channel(QUEUED_MAX), mpsc::channel(1));
    let relay_task = async move {
        let close = match relay(&mut websocket, subscription, socket, first, queue, reply_receiver).await {
            Err(Error::Capacity(_)) => Some((CloseCode::Size, "message exceeds 64 KiB")),
            Err(Error::Protocol(_) | Error::Utf8(_)) => {
                Some((CloseCode::Protocol, "protocol error (RFC 6455)"))
            }
            ended => ended.unwrap_or_default(),
        };
        let frame = close.map(|(code, reason)| CloseFrame { code, reason: reason.into() });
        let close_handshake = async {
            let _ = websocket.close(frame).await;
            while let Some(Ok(_)) = websocket.next().await {}
        };
        let _ = timeout(CLOSE_TIMEOUT, close_handshake).await;
    };
    let execute_task = async {
        let is_watched = execute_messages(&stored_request, socket, messages, replies).await;
        // Unregister only after the last call: from here on, the owner may detect the close by itself.
        drop(open);
        if is_watched {
            Box::pin(notify_closed(&stored_request.server, stored_request.object(), socket)).await;
        }
    };
    tokio::join!(relay_task, execute_task);
}

/// Relays messages in both directions. Returns the close reason if the node closes the socket, or `None` if
/// the client did.
async fn relay(
    websocket: &mut ClientWebSocket,
    subscription: Subscription,
    socket: SocketId,
    first: Bytes,
    queue: mpsc::Sender<QueuedMessage>,
    mut reply_receiver: mpsc::Receiver<Result<Bytes, CloseReason>>,
) -> Result<Option<CloseReason>, Error> {
    let in_flight = Arc::clone(&subscription.request.server.router.in_flight);
    let (mut updates, mut last_received) = (pin!(subscription.into_updates()), Instant::now());
    let mut pings = interval_at(last_received + PING_INTERVAL, PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    send(websocket, first).await?;
    loop {
        tokio::select! {
            (permit, message) = async { (queue.reserve().await, websocket.next().await) } => {
                last_received = Instant::now();
                match (message.transpose()?, permit) {
                    (None | Some(Message::Close(_)), _) => return Ok(None),
                    (Some(message @ (Message::Text(_) | Message::Binary(_))), Ok(permit)) => {
                        let body = message.into_data();
                        permit.send(in_flight.reserve(body.len() as u64).map(|reservation| (body, reservation)));
                    }
                    // Flush, or pongs would pile up for a client that never reads.
                    (Some(Message::Ping(_)), _) => websocket.flush().await?,
                    _ => {}
                }
            }
            Some(reply) = reply_receiver.recv() => match reply {
                Ok(reply) => send(websocket, reply).await?,
                Err(close) => return Ok(Some(close)),
            },
            Some(update) = updates.next() => match update {
                SubscriptionUpdate::Events(events) => {
                    for (_, event) in events {
                        websocket.feed(Message::text(event.data)).await?;
                    }
                    websocket.flush().await?;
                }
                SubscriptionUpdate::Closed(other) if other != socket => {}
                SubscriptionUpdate::Heartbeat(_) => {}
                SubscriptionUpdate::State(..) | SubscriptionUpdate::Closed(_) | SubscriptionUpdate::End(SubscriptionEnd::Failed) => return Ok(Some(RESTART)),
                SubscriptionUpdate::End(SubscriptionEnd::Unavailable) => return Ok(Some(GOING_AWAY)),
                SubscriptionUpdate::End(SubscriptionEnd::Rejected) => return Ok(Some(ACCESS_DENIED)),
            },
            _ = pings.tick() => match queue.capacity() > 0 && last_received.elapsed() >= IDLE_TIMEOUT {
                true => return Ok(Some(RESTART)),
                false => websocket.send(Message::Ping(Bytes::new())).await?,
            },
        }
    }
}

/// Executes messages, including any still queued when the socket closes. Returns whether the object may need
/// to be notified of the close.
async fn execute_messages(
    stored_request: &StoredRequest,
    socket: SocketId,
    mut messages: mpsc::Receiver<QueuedMessage>,
    replies: mpsc::Sender<Result<Bytes, CloseReason>>,
) -> bool {
    let mut context =
        SocketContext { socket, node: stored_request.server.cluster.view().this_node, is_watched: false };
    while let Some(message) = messages.recv().await {
        let started = Instant::now();
        let result = match message {
            Ok((body, reservation)) => {
                // The call makes its own reservation.
                drop(reservation);
                stored_request.call(CallKind::Socket(Arc::new(context)), Some(body)).await
            }
            Err(problem) => Err(problem),
        };
        record_metrics(&stored_request.server, &stored_request.target.workload, &result, started);
        let reply = match result.and_then(|answer| answer.result.map_err(failure_problem)) {
            Ok(reply) => {
                context.is_watched |= when_closed(&reply).is_some();
                stored_request.server.router.in_flight.track_reply(reply.body).map_err(|_| RESTART)
            }
            Err(problem) => error_reply(&problem),
        };
        let should_close = reply.is_err();
        if !reply.as_ref().is_ok_and(Bytes::is_empty) {
            // The client may have disconnected.
            let _ = replies.send(reply).await;
        }
        if should_close {
            return true;
        }
    }
    context.is_watched
}

/// Converts an error to a reply or a close reason. If the message may still take effect, the socket is closed
/// so that no later message runs.
fn error_reply(problem: &Problem) -> Result<Bytes, CloseReason> {
    match problem.code {
        Code::UnknownWorkload => Err(GOING_AWAY),
        Code::Unauthenticated | Code::Forbidden => Err(ACCESS_DENIED),
        Code::Refused => Err(RESTART),
        _ if problem.executed == Executed::Unknown => Err(RESTART),
        _ => Ok(serde_json::to_vec(&problem.body()).unwrap_or_default().into()),
    }
}

/// Sends a message, as text if it is UTF-8.
async fn send(websocket: &mut ClientWebSocket, mut message: Bytes) -> Result<(), Error> {
    let mut kind = if str::from_utf8(&message).is_ok() { Data::Text } else { Data::Binary };
    loop {
        let part = message.split_to(message.len().min(FRAME_BYTES_MAX));
        websocket.send(Message::Frame(Frame::message(part, OpCode::Data(kind), message.is_empty()))).await?;
        if message.is_empty() {
            return Ok(());
        }
        kind = Data::Continue;
    }
}
