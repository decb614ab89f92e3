//! A feed subscription that reconnects and resumes after the last event received.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::address::Address;
use crate::attempt::{self, AttemptResult};
use crate::call::Call;
use crate::client::Client;
use crate::error::{CallError, Executed, Reason};
use crate::events::{DecodedUpdate, EventBlock, InvalidFeed, Parser, Update};
use crate::pool::BodyStream;
use crate::retry::{self, AttemptFailure};

/// Default idle timeout. The node sends an ID every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// Maximum idle timeout, which keeps `Instant` arithmetic from overflowing.
const IDLE_TIMEOUT_MAX: Duration = Duration::from_hours(24 * 365);
/// A connection that stays open this long counts as healthy, even if it delivered nothing.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);

/// A subscription that yields an object's state, followed by the events that it publishes. See the [crate
/// documentation](crate#feed-reconnection) for when it reconnects.
///
/// The feed connects on the first read, and makes progress only while it is being read. Dropping it closes
/// its connection.
pub struct Feed {
    client: Client,
    call: Call,
    last_id: Option<String>,
    idle_timeout: Duration,
    on_break: Box<dyn FnMut(&Reason) + Send>,
    /// Nodes not yet tried in this round.
    untried_nodes: VecDeque<Address>,
    /// Failures since the last healthy connection.
    failures: u32,
    phase: FeedPhase,
}

/// All pending state is stored here, which makes `next` cancel safe.
enum FeedPhase {
    Backoff { until: Instant, failed_node: Option<Address> },
    Opening(Address, Pin<Box<dyn Future<Output = AttemptResult<BodyStream>> + Send>>),
    Open(Box<Connection>),
    Failed(CallError),
}

struct Connection {
    address: Address,
    body: BodyStream,
    /// Bytes received but not yet parsed.
    bytes: Bytes,
    parser: Parser,
    opened_at: Instant,
    /// The idle deadline. It is set when a wait for bytes starts, so time spent by the reader does not count.
    deadline: Option<Instant>,
}

/// The reason why a connection ended.
enum ConnectionError {
    Disconnected(String),
    InvalidFeed(InvalidFeed),
}

impl Client {
    /// Subscribes to the feed of the object that the query addresses. The call's deadline does not apply to a
    /// feed.
    pub fn follow(&self, query: &Call) -> Feed {
        Feed {
            client: self.clone(),
            call: query.clone(),
            last_id: None,
            idle_timeout: IDLE_TIMEOUT,
            on_break: Box::new(|_| {}),
            untried_nodes: VecDeque::new(),
            failures: 0,
            phase: FeedPhase::Backoff { until: Instant::now(), failed_node: None },
        }
    }
}

impl Feed {
    /// Resumes after the event with this ID, such as the [`last_id`](Feed::last_id) of an earlier feed.
    #[must_use]
    pub fn after(mut self, id: impl Into<String>) -> Feed {
        self.set_cursor(id.into());
        self
    }

    /// Sets the idle timeout (default: 45 s). A connection that receives no bytes for this long is treated as
    /// broken.
    #[must_use]
    pub fn silence(mut self, silence: Duration) -> Feed {
        self.idle_timeout = silence.min(IDLE_TIMEOUT_MAX);
        self
    }

    /// Sets a callback that receives the cause before each reconnect.
    #[must_use]
    pub fn on_break(mut self, callback: impl FnMut(&Reason) + Send + 'static) -> Feed {
        self.on_break = Box::new(callback);
        self
    }

    /// Returns the cursor after the last update read.
    pub fn last_id(&self) -> Option<&str> {
        self.last_id.as_deref()
    }

    /// Waits for the next update, reconnecting as often as needed. The payload of a binary event is in
    /// Base64: use [`next_decoded`](Feed::next_decoded) if the workload publishes any.
    ///
    /// # Errors
    /// Fails if the subscription is permanently rejected. Later calls return the same error.
    ///
    /// # Cancel safety
    /// This method is cancel safe: no update is lost, and no timer restarts.
    pub async fn next(&mut self) -> Result<Update, CallError> {
        self.next_decoded().await.map(DecodedUpdate::into_text)
    }

    /// Like [`next`](Feed::next), but returns the payload of a binary event as bytes. It is also cancel safe.
    ///
    /// # Errors
    /// Fails if the subscription is permanently rejected. Later calls return the same error.
    pub async fn next_decoded(&mut self) -> Result<DecodedUpdate, CallError> {
        loop {
            match &mut self.phase {
                FeedPhase::Backoff { until, failed_node } => {
                    sleep_until(*until).await;
                    let failed_node = failed_node.take();
                    self.phase = self.open(failed_node.as_ref()).unwrap_or_else(FeedPhase::Failed);
                }
                FeedPhase::Opening(address, opening) => {
                    let (mut result, address) = (opening.await, address.clone());
                    self.client.record_attempt(&self.call, &address, &mut result);
                    self.phase = match result.outcome {
                        Ok(body) => FeedPhase::Open(Box::new(Connection::new(address, body))),
                        Err((AttemptFailure::Final(executed), reason)) => {
                            FeedPhase::Failed(CallError { reason, executed }.for_query())
                        }
                        Err((AttemptFailure::Rejected { retry_after, .. }, cause)) => {
                            self.start_backoff(address, &cause, retry_after)
                        }
                        Err((AttemptFailure::NotSent | AttemptFailure::Lost, cause)) => {
                            self.start_backoff(address, &cause, Duration::ZERO)
                        }
                    };
                }
                FeedPhase::Open(connection) => match connection.next_block(self.idle_timeout).await {
                    Ok(EventBlock { id, update }) => {
                        if let Some(id) = id {
                            self.set_cursor(id);
                        }
                        if let Some(update) = update {
                            return Ok(update);
                        }
                    }
                    Err(ConnectionError::Disconnected(message)) => {
                        let (address, retry_delay) = (connection.address.clone(), connection.parser.retry);
                        if connection.parser.has_parsed_block
                            || connection.opened_at.elapsed() >= HEALTHY_AFTER
                        {
                            self.failures = 0;
                        }
                        self.phase = self.start_backoff(
                            address.clone(),
                            &Reason::Lost { address, words: message },
                            retry_delay,
                        );
                    }
                    Err(ConnectionError::InvalidFeed(InvalidFeed(message))) => {
                        let address = connection.address.clone();
                        let reason = Reason::Strange { address, status: 200, words: message.to_owned() };
                        self.phase = FeedPhase::Failed(CallError { reason, executed: Executed::No });
                    }
                },
                FeedPhase::Failed(error) => return Err(error.clone()),
            }
        }
    }

    fn set_cursor(&mut self, id: String) {
        self.last_id = Some(id).filter(|id| !id.is_empty());
    }

    /// Connects to the next node. The node that just failed is tried last.
    fn open(&mut self, failed_node: Option<&Address>) -> Result<FeedPhase, CallError> {
        let mut template = self.call.to_query_template()?.into_feed(self.last_id())?;
        template.cluster = self.client.cluster();
        // After a healthy connection, the rest of its round is stale.
        if self.untried_nodes.is_empty() || self.failures == 1 {
            let mut order = self.client.candidates(&self.call);
            order.sort_by_key(|address| Some(address) == failed_node);
            self.untried_nodes = order.into();
        }
        let address = self.untried_nodes.pop_front().expect("a client has a node");
        let (pool, target, idle_timeout) = (self.client.pool().clone(), address.clone(), self.idle_timeout);
        Ok(FeedPhase::Opening(
            address,
            Box::pin(async move { attempt::open_feed(&pool, &target, &template, idle_timeout).await }),
        ))
    }

    fn start_backoff(&mut self, failed_node: Address, cause: &Reason, retry_after: Duration) -> FeedPhase {
        (self.on_break)(cause);
        let backoff = retry::feed_backoff(self.failures, retry_after, getrandom::u32().unwrap_or_default());
        self.failures = self.failures.saturating_add(1);
        FeedPhase::Backoff { until: Instant::now() + backoff, failed_node: Some(failed_node) }
    }
}

impl Connection {
    fn new(address: Address, body: BodyStream) -> Connection {
        let (bytes, parser) = (Bytes::new(), Parser::default());
        Connection { address, body, bytes, parser, opened_at: Instant::now(), deadline: None }
    }

    async fn next_block(&mut self, idle_timeout: Duration) -> Result<EventBlock, ConnectionError> {
        loop {
            if let Some(block) = self.parser.read(&mut self.bytes).map_err(ConnectionError::InvalidFeed)? {
                return Ok(block);
            }
            let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + idle_timeout);
            let timed_out = |_| {
                ConnectionError::Disconnected(format!("no data received for {} ms", idle_timeout.as_millis()))
            };
            let chunk = timeout_at(deadline, self.body.read())
                .await
                .map_err(timed_out)?
                .map_err(ConnectionError::Disconnected)?;
            let end_of_stream = || {
                ConnectionError::Disconnected(
                    self.parser.comment.take().unwrap_or("the feed has ended".to_owned()),
                )
            };
            self.bytes = chunk.ok_or_else(end_of_stream)?;
            self.deadline = None;
        }
    }
}

impl fmt::Debug for Feed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut feed = f.debug_struct("Feed");
        feed.field("workload", &self.call.workload).field("key", &self.call.key);
        feed.field("last_id", &self.last_id).finish_non_exhaustive()
    }
}
