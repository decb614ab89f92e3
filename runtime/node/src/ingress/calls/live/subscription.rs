//! One subscription, over a feed or a WebSocket: the client's query, which the node stores and re-runs, and
//! its position in the event stream.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use bytes::Bytes;
use futures::stream::{self, Stream};
use serde::Deserialize;
use shardloom::calls::outcome::{CallResponse, failure_problem};
use shardloom::problem::{Code, Problem};
use shardloom::view::SubscriptionBasis;
use shardloom_api::calendar::now_unix_ms;
use shardloom_api::calls::IDEMPOTENCY_HEADER;
use shardloom_objects::feed::check_feed_key;
use shardloom_objects::subscription::{ReadOutcome, Subscriber, Topics};
use shardloom_protocol::call::Executed;
use shardloom_protocol::live::{
    CURSOR_HEADER, CloseFrame, EventId, FEED_HEADER, FeedEvent, ObjectName, QuerySource, SocketHook, SocketId,
};
use shardloom_protocol::operation::Operation;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::ingress::auth::bearer;
use crate::ingress::calls::{CallTarget, execute};
use crate::server::NodeServer;
use crate::server::subscriber_limits::{MessageBudget, SubscriberPermit};
use crate::server::subscriptions::Feed;
use crate::server::wait_list::FeedWaiter;

/// Maximum time for which a reply authorizes a subscription. Catches subscribers that missed a recheck.
const AUTHORIZATION_TTL_MAX: Duration = Duration::from_secs(600);
/// Minimum time for which a reply authorizes a subscription, since JWTs are still accepted shortly after they
/// expire.
const AUTHORIZATION_TTL_MIN: Duration = Duration::from_secs(10);
/// Interval at which an idle subscriber is sent its cursor. Proxies close idle connections after a minute or
/// less.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Delay before a query is retried after a transient failure.
const QUERY_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The number of consecutive times that a repeated query may run out of time before it counts as failed. Once
/// can be the fault of a busy node.
const QUERY_TIMEOUTS_MAX: u32 = 3;

/// A client's request, stored so that the node can repeat it.
pub(crate) struct StoredRequest {
    pub(crate) server: Arc<NodeServer>,
    pub(crate) target: CallTarget,
    headers: HeaderMap,
    is_socket: bool,
    /// Whether the request has already counted towards its key's limits.
    pub(crate) is_counted: bool,
}

impl StoredRequest {
    pub(crate) fn new(server: Arc<NodeServer>, target: CallTarget, mut headers: HeaderMap) -> StoredRequest {
        for name in [IDEMPOTENCY_HEADER, header::TRANSFER_ENCODING.as_str(), header::CONTENT_LENGTH.as_str()]
        {
            headers.remove(name);
        }
        StoredRequest { server, target, headers, is_socket: false, is_counted: false }
    }

    /// Marks the request as one that opens a WebSocket.
    pub(crate) fn for_socket(self) -> StoredRequest {
        StoredRequest { is_socket: true, ..self }
    }

    pub(crate) fn object(&self) -> ObjectName {
        ObjectName { workload: self.target.workload.clone(), key: self.target.key.clone() }
    }

    /// Executes the request as the given operation, with additional headers. A WebSocket's call has a
    /// body.
    pub(crate) async fn call(
        &self,
        operation: Operation,
        headers: impl IntoIterator<Item = (String, String)>,
        body: Option<Bytes>,
    ) -> Result<CallResponse, Problem> {
        let mut target = CallTarget { operation, ..self.target.clone() };
        target.forwarded_headers.extend(headers);
        let mut request = Request::new(Body::empty());
        *request.headers_mut() = self.headers.clone();
        if let Some(body) = body {
            request.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
            *request.body_mut() = body.into();
            if target.http.is_some() {
                "POST".clone_into(&mut target.method);
            }
        }
        let view = self.server.router.view_for_workload(&target.workload).await;
        // Boxed, or every idle subscriber would hold the memory for this future.
        Box::pin(execute(&self.server, &view, target, request)).await
    }

    /// Returns how long a reply authorizes the subscription: no longer than the JWT, which was verified for
    /// that reply.
    fn authorization_ttl(&self) -> Duration {
        #[derive(Clone, Deserialize)]
        struct ExpiryClaim {
            exp: f64,
        }
        let claims = bearer(&self.headers)
            .and_then(|token| jsonwebtoken::dangerous::insecure_decode::<ExpiryClaim>(token).ok());
        let remaining = claims
            .map(|token| Duration::from_secs((token.claims.exp as u64).saturating_sub(now_unix_ms() / 1000)));
        remaining.unwrap_or(AUTHORIZATION_TTL_MAX).clamp(AUTHORIZATION_TTL_MIN, AUTHORIZATION_TTL_MAX)
    }
}

/// A cursor as given to clients: the position in the feed, plus a digest of the topics received up to there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientCursor {
    position: EventId,
    topics: u32,
}

impl ClientCursor {
    /// Parses the `Display` format.
    pub(crate) fn parse(text: &str) -> Option<ClientCursor> {
        let (position, topics) = text.trim().rsplit_once('-')?;
        Some(ClientCursor { position: position.parse().ok()?, topics: u32::from_str_radix(topics, 16).ok()? })
    }
}

impl fmt::Display for ClientCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.position, self.topics)
    }
}

/// The next item to deliver to a subscriber.
pub(crate) enum SubscriptionUpdate {
    /// Events with their cursors. Ephemeral events have none.
    Events(Vec<(Option<ClientCursor>, FeedEvent)>),
    /// A new snapshot of the state, with its cursor.
    State(ClientCursor, Bytes),
    /// The current cursor, sent when the feed is idle.
    Heartbeat(ClientCursor),
    /// The object was notified that this WebSocket has closed.
    Closed(SocketId),
    /// The connect hook of the subscriber's socket has committed.
    Connected,
    /// The handler has closed the subscriber's socket.
    Close(CloseFrame),
    /// The subscription has ended.
    End(SubscriptionEnd),
}

/// The reason why a subscription ended.
pub(crate) enum SubscriptionEnd {
    /// The node is shutting down or disconnected, or the workload was undeployed.
    Unavailable,
    /// The client's token has expired or was revoked.
    Unauthenticated(String),
    /// The repeated query was rejected.
    Rejected(String),
    /// The repeated query failed, or a new version does not support it.
    Failed(String),
}

impl SubscriptionEnd {
    /// Classifies the result of a repeated query that did not allow the subscription.
    fn from_result(result: Result<CallResponse, Problem>, is_new_version: bool) -> SubscriptionEnd {
        let (status, reason) = match result.and_then(|response| response.result.map_err(failure_problem)) {
            Err(problem) if problem.code == Code::UnknownWorkload => return SubscriptionEnd::Unavailable,
            Err(problem) => (problem.code.status(), problem.detail),
            Ok(reply) => (reply.status, String::from_utf8_lossy(&reply.body).into_owned()),
        };
        match status {
            401 => SubscriptionEnd::Unauthenticated(reason),
            400 | 404 | 405 if is_new_version => SubscriptionEnd::Failed(reason),
            500.. => SubscriptionEnd::Failed(reason),
            _ => SubscriptionEnd::Rejected(reason),
        }
    }
}

/// The result of a query that did not open a feed, to be returned like that of a plain call.
pub(crate) type SubscribeFailure = Box<Result<CallResponse, Problem>>;

/// Returns whether the same query is likely to succeed if retried shortly.
pub(crate) fn is_transient(result: &Result<CallResponse, Problem>) -> bool {
    match result {
        Ok(CallResponse { result: outcome, .. }) => {
            outcome.as_ref().is_ok_and(|reply| matches!(reply.status, 429 | 503))
        }
        Err(problem) if has_handler_timed_out(problem) => false,
        Err(problem) => matches!(problem.code.status(), 429 | 503 | 504) || problem.code == Code::OwnerLost,
    }
}

/// Returns whether the handler ran and was stopped, which a retry would only repeat.
fn has_handler_timed_out(problem: &Problem) -> bool {
    problem.code == Code::GuestTimeout
        || (problem.code == Code::DeadlineExceeded && problem.executed == Executed::RolledBack)
}

/// An active subscription to an object's feed.
pub(crate) struct Subscription {
    pub(crate) request: Arc<StoredRequest>,
    pub(crate) feed: Arc<Feed>,
    alarm: FeedWaiter,
    subscriber: Subscriber,
    /// Whether the subscriber is a socket with hooks.
    pub(crate) has_hooks: bool,
    /// Publishes the subscriber's cursor.
    progress: watch::Sender<EventId>,
    /// The number of consecutive repeated queries that ran out of time.
    query_timeouts: u32,
    /// The workload status under which the query ran, and the time at which its authorization expires.
    authorization: (SubscriptionBasis, Instant),
    /// The reason why reading stopped, which must be handled before any more events are read.
    pending_stop: Option<ReadOutcome>,
    /// Whether the last update ended with the newest event, so that the next one must wait for a change.
    is_caught_up: bool,
    /// The time at which the next heartbeat is due.
    next_heartbeat: Instant,
    /// Fires no later than the next heartbeat and the end of the authorization. It stays registered between
    /// events, as does `drain`, because registering touches the memory of other subscribers.
    timer: Pin<Box<Sleep>>,
    drain: Pin<Box<WaitForCancellationFutureOwned>>,
    slot: SubscriberSlot,
}

/// Counts a subscriber against the limit and in the metrics until dropped.
struct SubscriberSlot {
    permit: SubscriberPermit,
    server: Arc<NodeServer>,
}

impl Drop for SubscriberSlot {
    fn drop(&mut self) {
        self.server.metrics.subscribers.dec();
    }
}

/// A reply that allows its client to subscribe.
struct AcceptedQuery {
    answer: CallResponse,
    subscriber: Subscriber,
    has_hooks: bool,
    authorization: (SubscriptionBasis, Instant),
}

impl Subscription {
    /// Runs the client's query and subscribes. The subscription resumes at `resume_cursor` if possible, and
    /// otherwise starts right after the reply.
    pub(crate) async fn open(
        stored_request: StoredRequest,
        resume_cursor: Option<ClientCursor>,
    ) -> Result<(Subscription, CallResponse), SubscribeFailure> {
        let (server, reject) = (Arc::clone(&stored_request.server), |problem| Box::new(Err(problem)));
        let validation = check_feed_key(&stored_request.target.key);
        validation.map_err(|message| reject(Problem::new(Code::BadRequest, message.to_string())))?;
        if is_unavailable(&server) {
            let message = "this node is not accepting subscribers: it is shutting down or disconnected";
            return Err(reject(Problem::new(Code::Overloaded, message)));
        }
        let workload = &stored_request.target.workload;
        let permit =
            server.subscriptions.limiter.admit(&server.cluster.view(), workload).map_err(|message| {
                server.metrics.workloads.count_rejected_subscriber(workload);
                reject(Problem::new(Code::Overloaded, message))
            })?;
        server.metrics.subscribers.inc();
        let slot = SubscriberSlot { permit, server };
        // Register before running the query, so that notifications that overtake the reply are not lost.
        let feed = slot.server.subscriptions.feed(stored_request.object());
        let mut query_response = run_query(
            &stored_request,
            &feed,
            resume_cursor.map(|cursor| cursor.position),
            QueryInitiator::Client,
        )
        .await?;
        if resume_cursor.is_some_and(|cursor| {
            cursor.position == query_response.subscriber.cursor()
                && cursor != client_cursor(&query_response.subscriber)
        }) {
            // The topics have changed, so the client needs a new snapshot and its cursor.
            query_response = run_query(&stored_request, &feed, None, QueryInitiator::Node).await?;
        }
        let AcceptedQuery { answer, subscriber, has_hooks, authorization } = query_response;
        let next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        Ok((
            Subscription {
                request: Arc::new(stored_request),
                feed,
                alarm: FeedWaiter::new(SocketId(rand::random())),
                progress: watch::Sender::new(subscriber.cursor()),
                query_timeouts: 0,
                subscriber,
                has_hooks,
                authorization,
                pending_stop: None,
                is_caught_up: false,
                next_heartbeat,
                timer: Box::pin(sleep_until(next_heartbeat)),
                drain: Box::pin(slot.server.drain_token().clone().cancelled_owned()),
                slot,
            },
            answer,
        ))
    }

    /// Returns the ID of the subscriber's socket, and adds its frames to the updates if it has hooks.
    pub(crate) fn select_socket(&mut self) -> SocketId {
        if self.has_hooks {
            self.subscriber.select_socket(self.alarm.socket);
        }
        self.alarm.socket
    }

    pub(crate) fn cursor(&self) -> ClientCursor {
        client_cursor(&self.subscriber)
    }

    /// Returns a watch on the cursor, which closes when the subscription ends.
    pub(crate) fn progress(&self) -> watch::Receiver<EventId> {
        self.progress.subscribe()
    }

    pub(crate) fn message_budget(&self) -> MessageBudget {
        self.slot.permit.message_budget()
    }

    /// Converts the subscription into a stream of updates.
    pub(crate) fn into_updates(self) -> impl Stream<Item = SubscriptionUpdate> + Send {
        // Boxed, because each update moves it.
        stream::unfold(Box::new(self), async |mut subscription| {
            let update = subscription.next().await;
            subscription.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
            Some((update, subscription))
        })
    }

    async fn next(&mut self) -> SubscriptionUpdate {
        if std::mem::take(&mut self.is_caught_up) {
            self.wait().await;
        }
        let (server, feed) = (Arc::clone(&self.request.server), Arc::clone(&self.feed));
        loop {
            feed.resume(&mut self.alarm, &mut self.subscriber);
            if is_unavailable(&server) {
                return SubscriptionUpdate::End(SubscriptionEnd::Unavailable);
            }
            let now = Instant::now();
            if now >= self.authorization.1 || self.has_status_changed() {
                self.pending_stop.get_or_insert(ReadOutcome::Recheck);
            }
            if self.pending_stop.is_none() {
                let (mut events, topics) = (Vec::new(), self.subscriber.topics().digest());
                let stop = feed.read(&mut self.alarm, &mut self.subscriber, |id, event| {
                    events.push((id.map(|position| ClientCursor { position, topics }), event.clone()))
                });
                let cursor = self.subscriber.cursor();
                self.progress.send_if_modified(|published| std::mem::replace(published, cursor) != cursor);
                self.is_caught_up = stop == ReadOutcome::Wait && !events.is_empty();
                match stop {
                    ReadOutcome::Wait => server.subscriptions.schedule_poll(&feed),
                    ReadOutcome::Full => {}
                    stop => self.pending_stop = Some(stop),
                }
                if !events.is_empty() {
                    return SubscriptionUpdate::Events(events);
                }
            }
            if now >= self.next_heartbeat {
                return SubscriptionUpdate::Heartbeat(self.cursor());
            }
            match self.pending_stop.take() {
                Some(ReadOutcome::Closed(socket)) => return SubscriptionUpdate::Closed(socket),
                Some(ReadOutcome::Connected) => return SubscriptionUpdate::Connected,
                Some(ReadOutcome::Close(frame)) => return SubscriptionUpdate::Close(frame),
                Some(stop) => {
                    self.pending_stop = Some(stop.clone());
                    if let Some(update) = Box::pin(self.rerun_query(stop)).await {
                        return update;
                    }
                }
                None => self.wait().await,
            }
        }
    }

    /// Waits for a change to the feed, a shutdown or the timer. May return early.
    async fn wait(&mut self) {
        let deadline = self.next_heartbeat.min(self.authorization.1);
        if self.timer.is_elapsed() || deadline < self.timer.deadline() {
            self.timer.as_mut().reset(deadline);
        }
        tokio::select! {
            biased;
            () = self.alarm.wait() => {}
            () = &mut self.timer => {}
            () = &mut self.drain => {}
        }
    }

    fn has_status_changed(&self) -> bool {
        let now = self.request.server.cluster.view().subscription_basis(&self.feed.object.workload);
        if self.request.target.gateway.is_some() || bearer(&self.request.headers).is_some() {
            now != self.authorization.0
        } else {
            !now.has_same_activation(&self.authorization.0)
        }
    }

    /// Re-runs the query and returns the resulting update for the client, if any.
    async fn rerun_query(&mut self, reason: ReadOutcome) -> Option<SubscriptionUpdate> {
        let resume_cursor = (reason == ReadOutcome::Recheck).then(|| self.subscriber.cursor());
        let query = run_query(&self.request, &self.feed, resume_cursor, QueryInitiator::Node);
        let outcome = self.request.server.subscriptions.run_requery(&self.feed, query).await;
        let AcceptedQuery { answer, subscriber, has_hooks, authorization } = match outcome
            .map_err(|result| *result)
        {
            Ok(allowed) => allowed,
            Err(result) => {
                let has_timed_out = result.as_ref().is_err_and(has_handler_timed_out);
                self.query_timeouts += u32::from(has_timed_out);
                if is_transient(&result) || (has_timed_out && self.query_timeouts < QUERY_TIMEOUTS_MAX) {
                    sleep(QUERY_RETRY_DELAY).await;
                    return None;
                }
                let basis = self.request.server.cluster.view().subscription_basis(&self.feed.object.workload);
                let is_new_version = !basis.has_same_activation(&self.authorization.0);
                return Some(SubscriptionUpdate::End(SubscriptionEnd::from_result(result, is_new_version)));
            }
        };
        if has_hooks != self.has_hooks {
            let reason = "the handler has changed whether this socket has hooks".to_owned();
            return Some(SubscriptionUpdate::End(SubscriptionEnd::Failed(reason)));
        }
        (self.authorization, self.pending_stop, self.query_timeouts) = (authorization, None, 0);
        if resume_cursor != Some(subscriber.cursor()) {
            self.subscriber = subscriber;
            return Some(SubscriptionUpdate::State(
                self.cursor(),
                answer.result.map(|reply| reply.body).unwrap_or_default(),
            ));
        }
        if subscriber.topics() != self.subscriber.topics() {
            // The reply reflects a later position than the subscriber's cursor.
            self.pending_stop = Some(ReadOutcome::Gap);
        }
        None
    }
}

fn client_cursor(subscriber: &Subscriber) -> ClientCursor {
    ClientCursor { position: subscriber.cursor(), topics: subscriber.topics().digest() }
}

/// The initiator of a subscriber's query.
#[derive(PartialEq, Eq)]
enum QueryInitiator {
    Client,
    Node,
}

fn is_unavailable(server: &NodeServer) -> bool {
    server.is_shutting_down() || server.subscriptions.is_cut_off.load(Ordering::Relaxed)
}

async fn run_query(
    stored_request: &StoredRequest,
    feed: &Feed,
    resume_cursor: Option<EventId>,
    initiator: QueryInitiator,
) -> Result<AcceptedQuery, SubscribeFailure> {
    let (view, ephemeral_count) = (stored_request.server.cluster.view(), feed.chain().ephemeral_count());
    let query = QuerySource::Follower {
        node: view.this_node,
        after: resume_cursor,
        is_again: initiator == QueryInitiator::Node || stored_request.is_counted,
    };
    let hook = stored_request.is_socket.then(|| SocketHook::Authorize.header());
    let result = stored_request.call(Operation::Query(Arc::new(query)), hook, None).await;
    let reply = result.as_ref().ok().and_then(|response| response.result.as_ref().ok());
    let Some(reply) = reply.filter(|reply| (200..300).contains(&reply.status)) else {
        return Err(Box::new(result));
    };
    let has_hooks = stored_request.is_socket && reply.selects_hooks();
    let position = reply.header(CURSOR_HEADER).and_then(|position| position.parse().ok());
    let Some((topics, position)) = reply.feed_topics().map(Topics::parse).zip(position) else {
        let message = format!(
            "the reply of {:?} does not allow subscriptions: the handler must set the header {FEED_HEADER} \
             to a list of topics or *",
            stored_request.target.method_or_path()
        );
        return Err(Box::new(Err(Problem::new(Code::BadRequest, message))));
    };
    let response = result.map_err(|problem| Box::new(Err(problem)))?;
    *feed.shard() = Some(response.location.shard);
    let authorization = (
        view.subscription_basis(&stored_request.target.workload),
        Instant::now() + stored_request.authorization_ttl(),
    );
    Ok(AcceptedQuery {
        answer: response,
        subscriber: Subscriber::new(position, topics, ephemeral_count),
        has_hooks,
        authorization,
    })
}
