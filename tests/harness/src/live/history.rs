//! The observations of one room's clients. Times count from the start of the load.

use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct RoomHistory {
    /// The writer's calls.
    pub(super) writes: Vec<RoomWrite>,
    pub(super) subscribers: Vec<SubscriberHistory>,
    pub(super) sessions: Vec<SocketSession>,
    /// The room's count and notes after all clients have stopped.
    pub(super) count: u64,
    pub(super) notes: Vec<String>,
}

/// A call or WebSocket message that increments the count and publishes its body.
#[derive(Debug)]
pub(super) struct RoomWrite {
    /// Unique among all writes.
    pub(super) body: String,
    pub(super) outcome: RoomWriteOutcome,
}

/// The result of a write, as seen by its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoomWriteOutcome {
    /// The count in the reply, and the time of the reply.
    Acknowledged(u64, Duration),
    /// The write failed or was not executed.
    Failed,
    Unknown,
}

/// The observations of one subscriber across all its connections.
#[derive(Debug, Default)]
pub(super) struct SubscriberHistory {
    pub(super) observations: Vec<(Duration, Observation)>,
    /// Whether the subscriber disconnects on purpose from time to time.
    pub(super) is_churning: bool,
    /// The number of feeds that were opened with an event ID and then delivered a cursor.
    pub(super) resumes: u64,
}

/// The history of one WebSocket connection.
#[derive(Debug, Default)]
pub(super) struct SocketSession {
    /// The socket's name, from the reply to `join`.
    pub(super) name: Option<String>,
    /// In the order in which they were sent.
    pub(super) messages: Vec<RoomWrite>,
    pub(super) observations: Vec<(Duration, Observation)>,
    pub(super) ended: Duration,
    /// Whether the socket was closed unexpectedly.
    pub(super) is_broken: bool,
}

/// An item that a subscriber or a socket received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    State(u64),
    /// The count and the body of an event.
    Added(u64, String),
    /// A `joined` or `left` event, formatted as its line in the notes.
    Presence(String),
    /// The count returned by a query that was made after all earlier observations.
    QueryResult(u64),
    /// A description of something that a correct room never sends.
    Unexpected(String),
}

impl Observation {
    pub(super) fn decode(event: &str, data: &str) -> Self {
        let observation = match (event, data.split_once(' ')) {
            ("state", _) => data.parse().ok().map(Observation::State),
            ("added", Some((count, body))) => {
                count.parse().ok().map(|count| Observation::Added(count, body.into()))
            }
            ("joined" | "left", _) => Some(Observation::Presence(format!("{event} {data}"))),
            _ => None,
        };
        observation.unwrap_or_else(|| Observation::Unexpected(format!("{event} {data}")))
    }

    /// Returns the count that this observation brings the client up to, if any.
    pub(super) fn cursor(&self) -> Option<u64> {
        match self {
            Observation::State(count) | Observation::Added(count, _) => Some(*count),
            Observation::Presence(_) | Observation::QueryResult(_) | Observation::Unexpected(_) => None,
        }
    }
}

impl RoomHistory {
    /// Returns all calls and WebSocket messages.
    pub(super) fn all_writes(&self) -> impl Iterator<Item = &RoomWrite> {
        self.writes.iter().chain(self.sessions.iter().flat_map(|session| &session.messages))
    }

    /// Returns the name and the observations of each subscriber and socket.
    pub(super) fn listeners(&self) -> impl Iterator<Item = (String, &[(Duration, Observation)])> {
        let subscribers = self.subscribers.iter().enumerate();
        let subscribers = subscribers
            .map(|(number, subscriber)| (format!("follower {number}"), &subscriber.observations[..]));
        subscribers.chain(
            self.sessions.iter().map(|session| (format!("{:?}", session.name), &session.observations[..])),
        )
    }
}
