//! The clients of a room. They only record what they observe, and check nothing.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::WORKLOAD;
use super::feed::{Feed, FeedRejection};
use super::history::{Observation, RoomWrite, RoomWriteOutcome, SocketSession, SubscriberHistory};
use super::socket::Socket;
use crate::http::{HttpClient, call_path};
use crate::random::Random;
use crate::shared::attempt::{Attempt, AttemptOutcome};

/// The timeout of a call or query.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after each call and after each closed connection.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of attempts of a call with an idempotency key.
const ATTEMPTS_MAX: usize = 3;
/// The percentage of calls that fail after publishing an event.
const FAILING_PERCENT: usize = 20;
/// The percentage of events after which a subscriber makes a query.
const QUERY_PERCENT: usize = 5;
/// The idle timeout of a feed. A node sends an ID every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(35);
/// How long a churning client stays connected, and how long a churning subscriber stays away. Some absences
/// miss more events than a room retains.
const STAY_MS_MAX: usize = 2_000;
const AWAY_MS: [u64; 6] = [0, 0, 200, 500, 1_000, 4_000];
/// The size and interval of a WebSocket client's bursts, and the number of unanswered messages at which it
/// stops sending.
const BURST_MAX: usize = 3;
const BURST_EVERY: Duration = Duration::from_millis(500);
const UNANSWERED_MAX: usize = 6;

/// Whether a client closes its own connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionPattern {
    Steady,
    Churning,
}

/// A writer, a subscriber or a WebSocket client.
pub(super) struct RoomClient<'a> {
    pub(super) nodes: &'a [SocketAddr],
    pub(super) room: &'a str,
    /// The node to connect to. After a disconnect, the client picks a random one.
    pub(super) node: SocketAddr,
    /// Unique within the room.
    pub(super) name: String,
    pub(super) random: Random,
    pub(super) started: Instant,
    pub(super) done: &'a AtomicBool,
}

impl RoomClient<'_> {
    /// Adds to the room's count through random nodes. Some calls fail on purpose.
    pub(super) fn write(mut self) -> Vec<RoomWrite> {
        let (http, mut writes) = (HttpClient::with_connections(1), Vec::new());
        while !self.is_done() {
            let body = format!("{}-{}", self.name, writes.len());
            let should_fail = self.random.percent(FAILING_PERCENT);
            let outcome = self.call(&http, if should_fail { "fail" } else { "add" }, &body);
            writes.push(RoomWrite {
                body,
                outcome: if should_fail { RoomWriteOutcome::Failed } else { outcome },
            });
            thread::sleep(PAUSE);
        }
        writes
    }

    /// Makes one call. Half of the calls have an idempotency key and are retried, and a replayed reply must
    /// not publish again.
    fn call(&mut self, http: &HttpClient, method: &str, body: &str) -> RoomWriteOutcome {
        let (key, idempotency) = (self.room, format!("{}-{body}", self.room));
        let idempotency = self.random.percent(50).then_some(idempotency.as_str());
        let body = body.as_bytes();
        let attempt = Attempt {
            workload: WORKLOAD,
            key,
            method,
            body,
            idempotency_key: idempotency,
            timeout: ATTEMPT_TIMEOUT,
        };
        let mut outcome = RoomWriteOutcome::Failed;
        for _ in 0..if idempotency.is_some() { ATTEMPTS_MAX } else { 1 } {
            match attempt.send(http, &format!("http://{}", self.random.pick(self.nodes))) {
                AttemptOutcome::Answered(reply) => return self.parse_outcome(&reply.text()),
                AttemptOutcome::NotExecuted(_) => {}
                AttemptOutcome::Unknown(_) => outcome = RoomWriteOutcome::Unknown,
            }
        }
        outcome
    }

    /// Parses a reply, which is either a count or an error.
    fn parse_outcome(&self, reply: &str) -> RoomWriteOutcome {
        reply.parse().map_or(RoomWriteOutcome::Failed, |count| {
            RoomWriteOutcome::Acknowledged(count, self.started.elapsed())
        })
    }

    /// Subscribes to the room, and reconnects after each disconnect. Stores the latest received count in
    /// `cursor`.
    pub(super) fn subscribe(mut self, pattern: ConnectionPattern, cursor: &AtomicU64) -> SubscriberHistory {
        let mut subscriber = SubscriberHistory {
            is_churning: pattern == ConnectionPattern::Churning,
            ..SubscriberHistory::default()
        };
        let mut id = None;
        while !self.is_done() {
            let pause = match self.listen(pattern, &mut id, &mut subscriber, cursor) {
                Ok(()) if self.is_done() => break,
                Ok(()) => Duration::from_millis(*self.random.pick(&AWAY_MS)),
                Err(error) => {
                    if let Some(FeedRejection(response)) = error.downcast_ref() {
                        subscriber
                            .observations
                            .push((self.started.elapsed(), Observation::Unexpected(response.clone())));
                    }
                    PAUSE
                }
            };
            thread::sleep(pause);
            self.node = *self.random.pick(self.nodes);
        }
        subscriber
    }

    /// Reads one feed until it breaks or the subscriber leaves.
    fn listen(
        &mut self,
        pattern: ConnectionPattern,
        id: &mut Option<String>,
        subscriber: &mut SubscriberHistory,
        cursor: &AtomicU64,
    ) -> Result<()> {
        let mut feed = Feed::open(self.node, self.room, id.as_deref())?;
        let (leave_at, mut last, mut is_resuming) =
            (self.pick_leave_time(pattern), Instant::now(), id.is_some());
        while self.should_stay(leave_at) && last.elapsed() < IDLE_TIMEOUT {
            let Some(block) = feed.read()? else { continue };
            last = Instant::now();
            if block.id.is_some() {
                subscriber.resumes += u64::from(std::mem::take(&mut is_resuming));
                *id = block.id;
            }
            if block.event.is_empty() {
                continue;
            }
            let observation = Observation::decode(&block.event, &block.data);
            cursor.fetch_max(observation.cursor().unwrap_or_default(), Ordering::Relaxed);
            subscriber.observations.push((self.started.elapsed(), observation));
            if self.random.percent(QUERY_PERCENT) {
                // A steady subscriber that queried an unreachable node would delay itself.
                let node = if pattern == ConnectionPattern::Steady {
                    self.node
                } else {
                    *self.random.pick(self.nodes)
                };
                let count = query(node, self.room, "get").ok().and_then(|count| count.parse().ok());
                subscriber
                    .observations
                    .extend(count.map(|count| (self.started.elapsed(), Observation::QueryResult(count))));
            }
        }
        Ok(())
    }

    /// Opens one WebSocket after another until the load ends.
    pub(super) fn run_sockets(mut self, pattern: ConnectionPattern) -> Vec<SocketSession> {
        let mut sessions = Vec::new();
        while !self.is_done() {
            if let Ok(mut socket) = Socket::open(self.node, self.room, "added") {
                let mut session = SocketSession::default();
                session.is_broken =
                    self.run_session(pattern, &mut socket, sessions.len(), &mut session).is_err();
                if !session.is_broken && self.random.percent(50) && socket.close().is_ok() {
                    let end = Instant::now() + ATTEMPT_TIMEOUT;
                    while Instant::now() < end && socket.read().is_ok() {}
                }
                session.ended = self.started.elapsed();
                sessions.push(session);
            }
            thread::sleep(PAUSE);
            self.node = *self.random.pick(self.nodes);
        }
        sessions
    }

    /// Joins the room and sends numbered messages until the socket breaks or the client leaves.
    fn run_session(
        &mut self,
        pattern: ConnectionPattern,
        socket: &mut Socket,
        number: usize,
        session: &mut SocketSession,
    ) -> Result<()> {
        let (leave_at, mut burst) = (self.pick_leave_time(pattern), Instant::now());
        // Each message gets one reply. The first reply is for `join`.
        let mut replies: usize = 0;
        socket.send("join")?;
        while self.should_stay(leave_at) {
            if Instant::now() >= burst && session.messages.len() < replies + UNANSWERED_MAX {
                burst = Instant::now() + BURST_EVERY;
                for _ in 0..=self.random.below(BURST_MAX) {
                    let body = format!("{}-{number}-{}", self.name, session.messages.len());
                    session
                        .messages
                        .push(RoomWrite { body: body.clone(), outcome: RoomWriteOutcome::Unknown });
                    socket.send(&body)?;
                }
            }
            let Some(text) = socket.read()? else { continue };
            let is_event = text.starts_with(|first: char| first.is_ascii_digit()) && text.contains(' ');
            let observation = if session.observations.is_empty() {
                Observation::decode("state", &text)
            } else if is_event {
                Observation::decode("added", &text)
            } else if replies == 0 {
                (replies, session.name) = (1, text.starts_with("socket ").then_some(text));
                continue;
            } else if let Some(message) = session.messages.get_mut(replies - 1) {
                (replies, message.outcome) = (replies + 1, self.parse_outcome(&text));
                continue;
            } else {
                Observation::Unexpected(format!("the reply {text} to no message"))
            };
            session.observations.push((self.started.elapsed(), observation));
        }
        Ok(())
    }

    /// Returns when to close a connection that is opened now, or `None` for a steady client.
    fn pick_leave_time(&mut self, pattern: ConnectionPattern) -> Option<Instant> {
        let stay = Duration::from_millis(self.random.below(STAY_MS_MAX) as u64);
        (pattern == ConnectionPattern::Churning).then(|| Instant::now() + stay)
    }

    fn should_stay(&self, leave_at: Option<Instant>) -> bool {
        !self.is_done() && leave_at.is_none_or(|leave_at| Instant::now() < leave_at)
    }

    fn is_done(&self) -> bool {
        self.done.load(Ordering::Relaxed)
    }
}

/// Sends a query to a room.
pub(super) fn query(node: SocketAddr, room: &str, method: &str) -> Result<String> {
    let url = format!("http://{node}{}", call_path(WORKLOAD, room, method));
    Ok(HttpClient::new().request("GET", url).timeout(ATTEMPT_TIMEOUT).send()?.ensure_ok()?.text())
}
