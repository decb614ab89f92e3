//! Peer messages for queries, feeds and sockets. All of them need format level 9.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::{NodeId, ShardId};

use crate::call::Call;
use crate::credentials::ClientCall;

/// The reply header that lists the topics to which the client may subscribe.
pub const FEED_HEADER: &str = "shardloom-feed";
/// The header in which the owner sends the resume cursor to the subscriber's node. Clients never see it.
pub const CURSOR_HEADER: &str = "shardloom-feed-place";

/// A cursor in an object's feed, written `17.0-5f3a9c01`. Its ordering is not meaningful, because numbering
/// restarts with each new feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventId {
    /// The sequence number of the publishing call. 0 is the start of the feed.
    pub call: u64,
    /// The entry's index within that call.
    pub number: u32,
    /// A random nonce for the call.
    pub word: u32,
}

/// An entry that a call publishes to a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedEntry {
    /// An event for the subscribers of its topic.
    Event(FeedEvent),
    /// Reruns the queries of this topic's subscribers.
    Recheck(String),
    /// The object was notified that this socket closed. If it is still open, it closes at this entry.
    Closed(SocketId),
}

/// A stored or ephemeral event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEvent {
    pub topic: String,
    pub data: String,
}

/// One call's entries after a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedEntries {
    /// The cursor before the first entry.
    pub after: EventId,
    /// The ID of the last entry.
    pub last: EventId,
    /// Never empty.
    pub entries: Vec<FeedEntry>,
}

/// An event that is sent before its call ends, and is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EphemeralEvent {
    /// The feed's latest cursor when the event was emitted.
    pub after: EventId,
    pub event: FeedEvent,
}

/// The entries after a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedBacklog {
    /// The entries of all later calls.
    All(Vec<PublishedEntries>),
    /// The entries of some later calls. More follow.
    Some(Vec<PublishedEntries>),
    /// The entries are unavailable: the cursor is too old, or belongs to another feed.
    Gap,
}

/// Identifies an object by workload and key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectName {
    pub workload: String,
    pub key: String,
}

/// A cursor at which a node's subscribers are waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedSubscription {
    pub object: ObjectName,
    /// The object's shard.
    pub shard: ShardId,
    pub place: EventId,
}

/// A notification that an owner pushes to the nodes of subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedNotification {
    /// A call's entries were committed.
    Published(PublishedEntries),
    /// A call emitted an ephemeral event.
    Hint(EphemeralEvent),
    /// The feed was removed.
    Removed,
}

/// The initiator of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuerySource {
    /// A client.
    Client,
    /// A client that subscribes to the feed.
    Follower {
        /// The subscriber's node.
        node: NodeId,
        /// The last cursor that the subscriber has seen.
        after: Option<EventId>,
        /// Whether the node, rather than the client, is repeating the query. Such a query counts towards no
        /// rate limit.
        is_again: bool,
    },
    /// This object's handler.
    Object(ObjectName),
    /// An admin who queries all objects.
    Admin,
}

/// A random ID of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SocketId(pub u128);

/// The socket that a call's message arrived on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SocketContext {
    pub socket: SocketId,
    /// The node that holds the socket.
    pub node: NodeId,
    /// Whether an earlier reply requested a close notification.
    pub is_watched: bool,
}

/// An object's sockets that have closed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClosedSockets {
    /// Reported by the socket's node.
    Noticed(SocketId),
    /// Found by the owner's poll of their nodes.
    Found(Vec<SocketId>),
}

/// A peer request about queries, feeds or sockets. The first three get a call's reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiveRequest {
    /// Runs a query on the shard's owner.
    Question(ClientCall, QuerySource),
    /// Runs a socket's message on the shard's owner.
    Socket(ClientCall, SocketContext),
    /// Notifies the call's object of closed sockets, on the shard's owner.
    SocketEnds(Call, ClosedSockets),
    /// Reads the entries after these cursors, and subscribes this node to the notifications of their objects.
    Follow(NodeId, Vec<FeedSubscription>),
    /// Delivers notifications for objects that the receiver subscribed to.
    News(Vec<(ObjectName, FeedNotification)>),
    /// Asks which of these sockets have closed.
    Sockets(Vec<SocketId>),
}

/// The reply to the [`LiveRequest`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiveReply {
    /// The backlog of each cursor, or `None` if the node cannot read it at present.
    Follow(Vec<Option<FeedBacklog>>),
    /// The sockets that have closed.
    Sockets(Vec<SocketId>),
}

impl PublishedEntries {
    /// Returns the ID of the entry at `index`.
    pub fn id(&self, index: usize) -> EventId {
        let later_entries = self.entries.len().saturating_sub(index + 1) as u32;
        EventId { number: self.last.number.saturating_sub(later_entries), ..self.last }
    }

    /// Returns the approximate size.
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(FeedEntry::bytes).sum()
    }
}

impl FeedEntry {
    /// An upper bound on an entry's encoded size, excluding its strings.
    const OVERHEAD_BYTES: usize = 8;

    /// Returns an upper bound on the entry's size in a row.
    pub fn bytes(&self) -> usize {
        FeedEntry::OVERHEAD_BYTES
            + match self {
                FeedEntry::Event(event) => event.bytes(),
                FeedEntry::Recheck(topic) => topic.len(),
                FeedEntry::Closed(_) => size_of::<SocketId>() + 3,
            }
    }
}

impl FeedEvent {
    /// Returns the size of the topic and the data.
    pub fn bytes(&self) -> usize {
        self.topic.len() + self.data.len()
    }
}

impl FeedNotification {
    /// Returns the approximate size.
    pub fn bytes(&self) -> usize {
        match self {
            FeedNotification::Published(published) => published.bytes(),
            FeedNotification::Hint(ephemeral) => ephemeral.event.bytes(),
            FeedNotification::Removed => 0,
        }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}-{:08x}", self.call, self.number, self.word)
    }
}

/// The text is not a valid event ID.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid event ID")]
pub struct ParseEventIdError;

impl FromStr for EventId {
    type Err = ParseEventIdError;

    fn from_str(text: &str) -> Result<EventId, ParseEventIdError> {
        let parse = || {
            let (call, rest) = text.split_once('.')?;
            let (number, word) = rest.split_once('-')?;
            let word = u32::from_str_radix(word, 16).ok()?;
            Some(EventId { call: call.parse().ok()?, number: number.parse().ok()?, word })
        };
        parse().ok_or(ParseEventIdError)
    }
}

impl fmt::Display for SocketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_id_round_trips() {
        let id = EventId { call: 17, number: 0, word: 0x0f3a_9c01 };
        assert_eq!((id.to_string(), "17.0-0f3a9c01".parse()), ("17.0-0f3a9c01".into(), Ok(id)));
        for text in ["", "17", "17.0", "17.0-", "-1.0-0", "17.0-123456789", "1.2.3-4"] {
            assert_eq!(text.parse::<EventId>(), Err(ParseEventIdError), "{text}");
        }
    }
}
