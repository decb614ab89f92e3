//! Peer messages for queries, feeds and sockets. All of them need format level 9, and socket hooks need
//! level 10.

use std::collections::BTreeSet;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::{NodeId, ShardId};

use crate::call::{Call, GuestReply};
use crate::credentials::ClientCall;

/// The reply header that lists the topics to which the client may subscribe.
pub const FEED_HEADER: &str = "shardloom-feed";
/// The header in which the owner sends the resume cursor to the subscriber's node. Clients never see it.
pub const CURSOR_HEADER: &str = "shardloom-feed-place";
/// The header with the frame type of a WebSocket message or of its reply.
pub const FRAME_HEADER: &str = "shardloom-frame";
/// The request header with a subscriber's URL parameters, still percent-encoded.
pub const PARAMS_HEADER: &str = "shardloom-params";

/// The header that names a [`SocketHook`] in a request, and that selects hooks in the opening reply.
pub const SOCKET_HEADER: &str = "shardloom-socket";
/// The header with which an opening reply that selects hooks delays the handshake.
const HANDSHAKE_HEADER: &str = "shardloom-handshake";

/// The reason for a call on behalf of a WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketHook {
    /// The opening query. Sockets without hooks have it too.
    Authorize,
    Connect,
    Message,
    Close,
}

impl SocketHook {
    /// Returns the request header for this hook.
    pub fn header(self) -> (String, String) {
        (SOCKET_HEADER.to_owned(), self.name().to_owned())
    }

    /// Returns the hook that a request's headers name.
    pub fn from_headers(headers: &[(String, String)]) -> Option<SocketHook> {
        let (_, value) = headers.iter().find(|(name, _)| name == SOCKET_HEADER)?;
        let hooks = [SocketHook::Authorize, SocketHook::Connect, SocketHook::Message, SocketHook::Close];
        hooks.into_iter().find(|hook| hook.name() == value)
    }

    fn name(self) -> &'static str {
        match self {
            SocketHook::Authorize => "authorize",
            SocketHook::Connect => "connect",
            SocketHook::Message => "message",
            SocketHook::Close => "close",
        }
    }
}

impl GuestReply {
    /// Returns whether this reply to an opening query selects socket hooks.
    pub fn selects_hooks(&self) -> bool {
        self.header(SOCKET_HEADER).is_some_and(|value| value.trim().eq_ignore_ascii_case("hooks"))
    }

    /// Returns whether the client's handshake completes only after the connect hook.
    pub fn delays_handshake(&self) -> bool {
        self.selects_hooks() && self.header(HANDSHAKE_HEADER) == Some("after-connect")
    }

    /// Returns the list of topics to which this reply lets its client subscribe, or `None` if it allows no
    /// subscription.
    pub fn feed_topics(&self) -> Option<&str> {
        self.header(FEED_HEADER).or_else(|| self.selects_hooks().then_some(""))
    }
}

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
    /// The start of this socket's connect hook. The socket receives only what follows.
    Connected(SocketId),
    /// A message for sockets with hooks. Its topic is empty.
    Frame(FrameRecipients, FeedEvent),
    /// The handler closes this socket.
    Close(SocketId, CloseFrame),
}

/// The sockets that receive a frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FrameRecipients {
    One(SocketId),
    AllExcept(Vec<SocketId>),
    /// Needs format level 12.
    Several(BTreeSet<SocketId>),
}

impl FrameRecipients {
    /// Adds a socket to the recipients.
    pub fn add(&mut self, socket: SocketId) {
        match self {
            FrameRecipients::One(first) => *self = FrameRecipients::Several([*first, socket].into()),
            FrameRecipients::AllExcept(sockets) => sockets.retain(|other| *other != socket),
            FrameRecipients::Several(sockets) => drop(sockets.insert(socket)),
        }
    }

    /// Returns the recipients if they are listed by ID.
    pub fn audience(&self) -> Option<Audience<'_>> {
        match self {
            FrameRecipients::One(socket) => Some(Audience::One(*socket)),
            FrameRecipients::AllExcept(_) => None,
            FrameRecipients::Several(sockets) => Some(Audience::Several(sockets)),
        }
    }

    /// Returns an upper bound on the encoded size.
    fn bytes(&self) -> usize {
        FeedEntry::SOCKET_BYTES
            * match self {
                FrameRecipients::One(_) => 1,
                FrameRecipients::AllExcept(sockets) => 1 + sockets.len(),
                FrameRecipients::Several(sockets) => 1 + sockets.len(),
            }
    }
}

/// The only sockets that an entry concerns.
#[derive(Clone, Copy, Debug)]
pub enum Audience<'a> {
    One(SocketId),
    Several(&'a BTreeSet<SocketId>),
}

impl Audience<'_> {
    pub fn contains(self, socket: &SocketId) -> bool {
        match self {
            Audience::One(own) => own == *socket,
            Audience::Several(sockets) => sockets.contains(socket),
        }
    }

    pub fn for_each(self, mut visit: impl FnMut(SocketId)) {
        match self {
            Audience::One(socket) => visit(socket),
            Audience::Several(sockets) => sockets.iter().copied().for_each(visit),
        }
    }
}

/// The code and reason with which a handler closes a socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseFrame {
    pub code: u16,
    pub reason: String,
}

impl CloseFrame {
    /// The size of a control frame's payload, less the code.
    pub const REASON_BYTES_MAX: usize = 123;
}

/// A stored or ephemeral event. Clones share the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedEvent", into = "EncodedEvent")]
pub struct FeedEvent {
    pub topic: Arc<str>,
    /// UTF-8, unless the event is binary.
    pub data: Bytes,
    pub is_binary: bool,
}

/// The frozen encoding of an event: two strings. A binary event needs format level 10, and has
/// [`BINARY_MARK`] before its topic.
#[derive(Serialize, Deserialize)]
struct EncodedEvent {
    topic: String,
    data: Bytes,
}

/// A character that no valid topic contains.
const BINARY_MARK: char = ' ';

impl From<FeedEvent> for EncodedEvent {
    fn from(FeedEvent { topic, data, is_binary }: FeedEvent) -> EncodedEvent {
        let topic = if is_binary { format!("{BINARY_MARK}{topic}") } else { topic.to_string() };
        EncodedEvent { topic, data }
    }
}

impl From<EncodedEvent> for FeedEvent {
    fn from(EncodedEvent { topic, data }: EncodedEvent) -> FeedEvent {
        let binary_topic = topic.strip_prefix(BINARY_MARK);
        FeedEvent { topic: binary_topic.unwrap_or(&topic).into(), data, is_binary: binary_topic.is_some() }
    }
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
    /// The feed was removed, or notifications were dropped. The subscribers' node must poll the owner.
    Removed,
    /// A call emitted an ephemeral frame. Needs format level 11.
    EphemeralFrame(FrameRecipients, EphemeralEvent),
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

/// A peer request about feeds or sockets. The first three are operations of 0.2.0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiveRequest {
    Question(ClientCall, QuerySource),
    Socket(ClientCall, SocketContext),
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
    /// An upper bound on the encoded size of the two IDs and the number of entries.
    const OVERHEAD_BYTES: usize = 48;

    /// Returns the ID of the entry at `index`.
    pub fn id(&self, index: usize) -> EventId {
        let later_entries = self.entries.len().saturating_sub(index + 1) as u32;
        EventId { number: self.last.number.saturating_sub(later_entries), ..self.last }
    }

    /// Returns an upper bound on the encoded size.
    pub fn bytes(&self) -> usize {
        PublishedEntries::OVERHEAD_BYTES + self.entries.iter().map(FeedEntry::bytes).sum::<usize>()
    }
}

impl FeedEntry {
    /// An upper bound on an entry's encoded size, excluding its strings.
    const OVERHEAD_BYTES: usize = 8;
    /// An upper bound on the encoded size of a socket ID.
    const SOCKET_BYTES: usize = size_of::<SocketId>() + 3;

    /// Returns the sockets that the entry concerns, or `None` if it may concern any subscriber.
    pub fn audience(&self) -> Option<Audience<'_>> {
        match self {
            FeedEntry::Event(_) | FeedEntry::Recheck(_) => None,
            FeedEntry::Closed(socket) | FeedEntry::Connected(socket) | FeedEntry::Close(socket, _) => {
                Some(Audience::One(*socket))
            }
            FeedEntry::Frame(recipients, _) => recipients.audience(),
        }
    }

    /// Returns an upper bound on the entry's size in a row.
    pub fn bytes(&self) -> usize {
        FeedEntry::OVERHEAD_BYTES
            + match self {
                FeedEntry::Event(event) => event.bytes(),
                FeedEntry::Recheck(topic) => topic.len(),
                FeedEntry::Closed(_) | FeedEntry::Connected(_) => FeedEntry::SOCKET_BYTES,
                FeedEntry::Frame(recipients, frame) => recipients.bytes() + frame.bytes(),
                FeedEntry::Close(_, frame) => FeedEntry::SOCKET_BYTES + frame.reason.len(),
            }
    }
}

impl FeedEvent {
    pub fn text(topic: &str, data: impl Into<String>) -> FeedEvent {
        FeedEvent { topic: topic.into(), data: data.into().into(), is_binary: false }
    }

    pub fn binary(topic: &str, data: impl Into<Bytes>) -> FeedEvent {
        FeedEvent { topic: topic.into(), data: data.into(), is_binary: true }
    }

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
            FeedNotification::EphemeralFrame(recipients, frame) => recipients.bytes() + frame.event.bytes(),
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

impl FromStr for SocketId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<SocketId, ParseIntError> {
        u128::from_str_radix(text, 16).map(SocketId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_event_keeps_its_encoding() {
        let (text, binary) = (FeedEvent::text("said", "hi"), FeedEvent::binary("said", &b"\xff"[..]));
        assert_eq!(postcard::to_vec(&text), postcard::to_vec(&("said", "hi")));
        for event in [text, binary] {
            assert_eq!(postcard::from_bytes(&postcard::to_vec(&event).unwrap()), Ok(event));
        }
    }

    #[test]
    fn recipients_keep_their_encoding() {
        let sockets = [SocketId(1), SocketId(2)];
        let recipients = [
            FrameRecipients::One(sockets[0]),
            FrameRecipients::AllExcept(sockets.into()),
            FrameRecipients::Several(sockets.into()),
        ];
        assert_eq!(postcard::to_vec(&recipients).unwrap(), [0, 1, 1, 2, 1, 2, 2, 2, 1, 2]);
    }

    #[test]
    fn event_id_round_trips() {
        let id = EventId { call: 17, number: 0, word: 0x0f3a_9c01 };
        assert_eq!((id.to_string(), "17.0-0f3a9c01".parse()), ("17.0-0f3a9c01".into(), Ok(id)));
        for text in ["", "17", "17.0", "17.0-", "-1.0-0", "17.0-123456789", "1.2.3-4"] {
            assert_eq!(text.parse::<EventId>(), Err(ParseEventIdError), "{text}");
        }
    }
}
