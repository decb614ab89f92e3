//! Executes a WebSocket's connect hook and messages as calls, in order. Only an interrupt can overtake.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shardloom::calls::outcome::failure_problem;
use shardloom::problem::{Code, Problem};
use shardloom_objects::feed::RETENTION_MS;
use shardloom_objects::sockets::when_closed;
use shardloom_protocol::call::{Executed, GuestReply};
use shardloom_protocol::live::{EventId, QuerySource, SocketContext, SocketHook, SocketId};
use shardloom_protocol::operation::Operation;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::message::{CloseReason, Message, error_reply, hook_failure};
use crate::ingress::calls::live::subscription::{StoredRequest, Subscription};
use crate::ingress::calls::{interrupt, record_metrics};
use crate::server::subscriber_limits::MessageReservation;
use crate::server::subscriptions::Feed;

/// The first and the longest delay before a message is retried.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
/// Total time for retrying a message. A full feed has free capacity again within half of that time.
const RETRY_TIMEOUT: Duration = Duration::from_millis(2 * RETENTION_MS);
/// Time allowed for the handler's own close frame to arrive, once the owner has rejected a later message.
const CLOSE_FRAME_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a message may wait for its object before later messages are checked for interrupts.
const OVERTAKE_DELAY: Duration = Duration::from_millis(250);

/// The result of a call: its reply if there is anything to send, or the reason to close the socket.
pub(super) type CallReply = Result<Option<Message>, CloseReason>;

/// A message that waits for its call.
pub(super) struct QueuedMessage {
    pub(super) message: Message,
    /// Its share of the socket's queue, and of the memory for large messages.
    pub(super) memory: (Option<OwnedSemaphorePermit>, Option<MessageReservation>),
}

/// The calls of one socket.
pub(super) struct MessageExecutor {
    request: Arc<StoredRequest>,
    feed: Arc<Feed>,
    cursor: watch::Receiver<EventId>,
    socket: SocketId,
    /// Whether the object may need to be notified of the close.
    is_watched: AtomicBool,
    has_hooks: bool,
    /// Cancelled when the node closes the socket. No call starts after that.
    stop: CancellationToken,
}

impl MessageExecutor {
    pub(super) fn new(
        subscription: &Subscription,
        socket: SocketId,
        stop: CancellationToken,
    ) -> MessageExecutor {
        MessageExecutor {
            request: Arc::clone(&subscription.request),
            feed: Arc::clone(&subscription.feed),
            cursor: subscription.progress(),
            socket,
            is_watched: AtomicBool::new(false),
            has_hooks: subscription.has_hooks,
            stop,
        }
    }

    /// Executes the connect hook and the messages, including any still queued when the client closes the
    /// socket. Returns whether the object may need to be notified of the close.
    pub(super) async fn run(
        self,
        mut messages: mpsc::Receiver<QueuedMessage>,
        replies: mpsc::Sender<CallReply>,
    ) -> bool {
        // The futures are boxed, or every idle socket would hold the memory for them.
        let connect = QueuedMessage { message: Message::EMPTY, memory: (None, None) };
        let mut is_open =
            !self.has_hooks || Box::pin(self.process(connect, Some(SocketHook::Connect), &replies)).await;
        // These messages keep their share of the queue, which bounds their number.
        let mut checked = VecDeque::new();
        while is_open {
            let queued = match checked.pop_front() {
                None => self.stop.run_until_cancelled(messages.recv()).await.flatten(),
                queued => queued,
            };
            let Some(queued) = queued else { break };
            is_open = if self.has_interrupts() {
                Box::pin(self.process_interruptibly(queued, &mut messages, &mut checked, &replies)).await
            } else {
                Box::pin(self.process(queued, self.has_hooks.then_some(SocketHook::Message), &replies)).await
            };
        }
        self.is_watched.into_inner()
    }

    fn has_interrupts(&self) -> bool {
        let (view, target) = (self.request.server.cluster.view(), &self.request.target);
        let workload = view.workloads.get(&target.workload);
        self.has_hooks && workload.is_some_and(|workload| workload.spec.interrupting.contains(&target.method))
    }

    /// Like [`Self::process`]. While the message waits, this runs the later messages that are interrupts, and
    /// moves the others to `checked`.
    async fn process_interruptibly(
        &self,
        queued: QueuedMessage,
        messages: &mut mpsc::Receiver<QueuedMessage>,
        checked: &mut VecDeque<QueuedMessage>,
        replies: &mpsc::Sender<CallReply>,
    ) -> bool {
        let (hook, finished) = (Some(SocketHook::Message), self.stop.child_token());
        let first = async {
            let is_open = self.process(queued, hook, replies).await;
            finished.cancel();
            is_open
        };
        let interrupts = async {
            finished.run_until_cancelled(sleep(OVERTAKE_DELAY)).await;
            while let Some(Some(next)) = finished.run_until_cancelled(messages.recv()).await {
                if !self.is_interrupt(&next.message).await || finished.is_cancelled() {
                    checked.push_back(next);
                } else if !self.process(next, hook, replies).await {
                    return false;
                }
            }
            true
        };
        tokio::join!(first, interrupts) == (true, true)
    }

    async fn is_interrupt(&self, message: &Message) -> bool {
        let headers = interrupt::check_headers(Some(self.socket))
            .chain([message.frame_header(), SocketHook::Message.header()]);
        let operation = Operation::Query(Arc::new(QuerySource::Client));
        let response = self.request.call(operation, headers, Some(message.data.clone())).await;
        response.is_ok_and(|response| response.result.is_ok_and(|reply| reply.body == interrupt::APPROVAL))
    }

    /// Executes a message and sends its reply. Returns whether the socket stays open.
    async fn process(
        &self,
        QueuedMessage { message, memory }: QueuedMessage,
        hook: Option<SocketHook>,
        replies: &mpsc::Sender<CallReply>,
    ) -> bool {
        let Some(result) = self.execute(&message, hook).await else { return false };
        let is_closed_by_owner =
            self.has_hooks && result.as_ref().is_err_and(|problem| problem.code == Code::Refused);
        if is_closed_by_owner && self.stop.run_until_cancelled(sleep(CLOSE_FRAME_TIMEOUT)).await.is_none() {
            return false;
        }
        let reply = self.convert_result(&message, result);
        drop((message, memory));
        let should_close = reply.is_err();
        self.is_watched.fetch_or(should_close, Ordering::Relaxed);
        // The writer needs the result of the connect hook even if it is empty.
        if hook == Some(SocketHook::Connect) || !matches!(reply, Ok(None)) {
            // The client may have disconnected.
            let _ = replies.send(reply).await;
        }
        !should_close
    }

    fn convert_result(&self, message: &Message, result: Result<GuestReply, Problem>) -> CallReply {
        match result {
            Ok(reply) if self.has_hooks && reply.status >= 400 => {
                Err(CloseReason::from_status(reply.status, &String::from_utf8_lossy(&reply.body)))
            }
            Ok(reply) => {
                self.is_watched.fetch_or(self.has_hooks || when_closed(&reply).is_some(), Ordering::Relaxed);
                let share = || self.request.server.router.in_flight.share_of(&self.request.target.workload);
                let reply = message.reply(&reply).map(|reply| reply.track(&share()));
                reply.transpose().map_err(|_| CloseReason::reload())
            }
            Err(problem) if self.has_hooks => Err(hook_failure(&problem)),
            Err(problem) => error_reply(&problem).map(Some),
        }
    }

    /// Runs a message. A WebSocket client has no way to retry it in order, so the node does that while the
    /// cluster is busy. Returns `None` if the node closes the socket first.
    async fn execute(
        &self,
        message: &Message,
        hook: Option<SocketHook>,
    ) -> Option<Result<GuestReply, Problem>> {
        let (server, started, mut backoff) = (&self.request.server, Instant::now(), BACKOFF.0);
        let (node, mut cursor) = (server.cluster.view().this_node, self.cursor.clone());
        let context =
            SocketContext { socket: self.socket, node, is_watched: self.is_watched.load(Ordering::Relaxed) };
        loop {
            let admission = self.feed.admit_message(message.data.len(), self.socket, &mut cursor);
            let permit =
                self.stop.run_until_cancelled(admission).await.filter(|_| !self.stop.is_cancelled())?;
            let operation = Operation::Socket(Arc::new(context));
            let frame_header = (hook != Some(SocketHook::Connect)).then(|| message.frame_header());
            let headers = frame_header.into_iter().chain(hook.map(SocketHook::header));
            let result = self.request.call(operation, headers, Some(message.data.clone())).await;
            drop(permit);
            let may_retry = started.elapsed() < RETRY_TIMEOUT && !server.is_shutting_down();
            if !may_retry || !result.as_ref().is_err_and(is_cluster_busy) {
                record_metrics(server, &self.request.target.workload, &result, started);
                return Some(result.and_then(|response| response.result.map_err(failure_problem)));
            }
            self.stop.run_until_cancelled(sleep(backoff.mul_f64(rand::random_range(0.5..1.0)))).await?;
            backoff = (2 * backoff).min(BACKOFF.1);
        }
    }
}

/// Returns whether a message had no effect for a reason that passes, and that is not the client's own rate.
fn is_cluster_busy(problem: &Problem) -> bool {
    match problem.code {
        Code::Overloaded => problem.executed != Executed::Unknown,
        Code::Resharding | Code::NoLeader | Code::DeadlineExceeded | Code::ShardUnavailable => {
            problem.executed == Executed::No
        }
        _ => false,
    }
}
