//! An object's feed on the node of its subscribers (rules 40 to 42).
//!
//! The node's [`FeedCache`] holds links, each of which is the entries after one cursor. They arrive as
//! notifications or as replies to polls, in any order, and may be duplicated or lost. Each [`Subscriber`]
//! follows the links independently. If a link is missing, the node polls the owner for it.

mod parked;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use shardloom_protocol::live::{
    CloseFrame, EphemeralEvent, EventId, FeedBacklog, FeedEntry, FeedEvent, FeedNotification,
    FrameRecipients, PublishedEntries, SocketId,
};
use shardloom_sharding::protocol::rules::{Rule, Rules};

pub use self::parked::{FeedPosition, ParkedSubscribers};
use crate::feed::ALL_TOPICS;
use crate::limits::EVENT_BYTES_MAX;
use crate::sockets::{FrameFilter, SocketOutput};

/// Maximum bytes of links, and of ephemeral events, cached per object: twice the largest link. Older links
/// are fetched again for subscribers that lag further behind.
const CACHED_BYTES_MAX: usize = 2 * EVENT_BYTES_MAX as usize;
/// The memory that a cached item takes beyond its encoded size.
const ITEM_OVERHEAD_BYTES: usize = 256;
/// The number of unread calls beyond which a subscriber is far behind. They fill about one write.
const LAG_CALLS_MAX: u64 = 256;
/// The size of unread calls beyond which a subscriber is far behind. It is well within the cache.
const LAG_BYTES_MAX: usize = 1 << 20;
/// Maximum bytes that a subscriber reads at once. They stay in memory until its client has received them.
const READ_BYTES_MAX: usize = 16 << 10;

/// A node's cache of one feed.
#[derive(Debug, Default)]
pub struct FeedCache {
    /// The entries after each cursor. `None` marks a gap.
    links: BTreeMap<EventId, Option<Arc<PublishedEntries>>>,
    /// The cursors of the links, in eviction order.
    link_order: RecentItems<EventId>,
    /// Those with recipients are frames.
    ephemeral_events: RecentItems<(EphemeralEvent, Option<FrameRecipients>)>,
    /// The latest known cursor.
    newest: Option<EventId>,
    /// Cursors to poll the owner for.
    to_poll: BTreeSet<EventId>,
}

impl FeedCache {
    /// Handles a notification from the owner.
    pub fn handle_notification(&mut self, notification: FeedNotification) {
        let bytes = notification.bytes();
        match notification {
            FeedNotification::Published(published) => {
                self.newest = Some(published.last);
                self.add_link(published);
            }
            FeedNotification::Hint(ephemeral) => self.ephemeral_events.add(bytes, (ephemeral, None), drop),
            FeedNotification::EphemeralFrame(sockets, frame) => {
                self.ephemeral_events.add(bytes, (frame, Some(sockets)), drop)
            }
            FeedNotification::Removed => self.newest = None,
        }
    }

    /// Handles the owner's reply to a poll. Returns whether subscribers may have new entries to read.
    pub fn handle_poll_reply(&mut self, cursor: EventId, backlog: FeedBacklog) -> bool {
        let is_new = !matches!(&backlog, FeedBacklog::All(calls) if calls.is_empty() && self.newest.is_none_or(|newest| newest == cursor));
        self.to_poll.remove(&cursor);
        match backlog {
            FeedBacklog::All(calls) => {
                let last = calls.last().map_or(cursor, |call| call.last);
                calls.into_iter().for_each(|call| self.add_link(call));
                // A notification may have overtaken this reply.
                if self.link_after(last).is_none() {
                    self.newest = Some(last);
                }
            }
            FeedBacklog::Some(calls) => calls.into_iter().for_each(|call| self.add_link(call)),
            FeedBacklog::Gap => {
                self.newest.take_if(|newest| *newest == cursor);
                self.insert_link(cursor, None);
            }
        }
        is_new
    }

    /// Returns the cursors to poll the owner for.
    pub fn cursors_to_poll(&self) -> &BTreeSet<EventId> {
        &self.to_poll
    }

    /// Schedules a poll of the owner, in case a notification was dropped.
    pub fn request_poll(&mut self) {
        self.to_poll.extend(self.newest);
    }

    /// Evicts everything that was already cached at the previous call.
    pub fn evict_old(&mut self) {
        self.link_order.evict_old(|cursor| drop(self.links.remove(&cursor)));
        self.ephemeral_events.evict_old(drop);
    }

    /// Returns whether a subscriber at `cursor` has much left to read. Its client should not publish more
    /// until it has caught up.
    pub fn is_far_behind(&self, cursor: EventId) -> bool {
        let Some(newest) = self.newest.filter(|newest| newest.call > cursor.call) else { return false };
        let unread = self.links.range(cursor..newest).filter_map(|(_, link)| link.as_ref());
        newest.call - cursor.call > LAG_CALLS_MAX
            || unread.map(|link| link.bytes()).sum::<usize>() > LAG_BYTES_MAX
    }

    /// Returns the total number of ephemeral events received.
    pub fn ephemeral_count(&self) -> u64 {
        self.ephemeral_events.evicted + self.ephemeral_events.items.len() as u64
    }

    fn add_link(&mut self, published_entries: PublishedEntries) {
        self.to_poll.remove(&published_entries.after);
        self.insert_link(published_entries.after, Some(Arc::new(published_entries)));
    }

    fn insert_link(&mut self, cursor: EventId, link: Option<Arc<PublishedEntries>>) {
        if let Entry::Vacant(entry) = self.links.entry(cursor) {
            let bytes = entry.insert(link).as_ref().map_or(0, |link| link.bytes());
            self.link_order.add(bytes, cursor, |evicted| drop(self.links.remove(&evicted)));
        }
    }

    fn link_after(&self, cursor: EventId) -> Option<Option<&Arc<PublishedEntries>>> {
        self.links.get(&cursor).map(Option::as_ref)
    }
}

/// A bounded buffer of the most recent items, each with its size in bytes.
#[derive(Debug)]
struct RecentItems<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
    /// The number of items evicted so far.
    evicted: u64,
    /// The total number of items added as of the last [`RecentItems::evict_old`].
    added_before_last_eviction: u64,
}

impl<T> Default for RecentItems<T> {
    fn default() -> RecentItems<T> {
        RecentItems { items: VecDeque::new(), bytes: 0, evicted: 0, added_before_last_eviction: 0 }
    }
}

impl<T> RecentItems<T> {
    fn add(&mut self, bytes: usize, item: T, mut on_evict: impl FnMut(T)) {
        self.items.push_back((item, bytes + ITEM_OVERHEAD_BYTES));
        self.bytes += bytes + ITEM_OVERHEAD_BYTES;
        while self.bytes > CACHED_BYTES_MAX {
            self.evict_oldest(&mut on_evict);
        }
    }

    fn evict_old(&mut self, mut on_evict: impl FnMut(T)) {
        while self.evicted < self.added_before_last_eviction {
            self.evict_oldest(&mut on_evict);
        }
        self.added_before_last_eviction = self.evicted + self.items.len() as u64;
        self.items.shrink_to_fit();
    }

    fn evict_oldest(&mut self, on_evict: &mut impl FnMut(T)) {
        if let Some((item, bytes)) = self.items.pop_front() {
            self.bytes -= bytes;
            on_evict(item);
        }
        self.evicted += 1;
    }
}

/// The set of topics that a subscriber receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics(BTreeSet<String>);

impl Topics {
    /// Parses a comma-separated list.
    pub fn parse(list: &str) -> Topics {
        Topics(list.split(',').map(str::trim).filter(|topic| !topic.is_empty()).map(str::to_owned).collect())
    }

    /// Returns the FNV-1a hash of the topics.
    pub fn digest(&self) -> u32 {
        let bytes = self.0.iter().flat_map(|topic| topic.bytes().chain(*b","));
        bytes.fold(0x811c_9dc5, |digest, byte| (digest ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    }

    fn matches(&self, topic: &str) -> bool {
        topic == ALL_TOPICS || self.0.contains(ALL_TOPICS) || self.0.contains(topic)
    }
}

/// The reason why [`Subscriber::read`] returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// No more entries are available yet.
    Wait,
    /// The byte limit for one read was reached.
    Full,
    /// The subscriber's query must run again, with its cursor.
    Recheck,
    /// The subscriber needs the full state again.
    Gap,
    /// The object was notified that this socket closed.
    Closed(SocketId),
    /// The connect hook of the subscriber's socket has committed.
    Connected,
    /// The handler has closed the subscriber's socket.
    Close(CloseFrame),
}

/// One subscriber's position in a feed.
#[derive(Debug)]
pub struct Subscriber {
    cursor: EventId,
    topics: Topics,
    /// The partly read call, and the index of its next entry.
    partial_call: Option<(Arc<PublishedEntries>, usize)>,
    /// The number of ephemeral events already read or skipped.
    ephemeral_seen: u64,
    /// Set if the subscriber is a socket with hooks.
    frames: Option<FrameFilter>,
}

impl Subscriber {
    /// Creates a subscriber from the cursor and topics in its query's reply. `ephemeral_seen` is the number
    /// of ephemeral events received before the query.
    pub fn new(cursor: EventId, topics: Topics, ephemeral_seen: u64) -> Subscriber {
        Subscriber { cursor, topics, partial_call: None, ephemeral_seen, frames: None }
    }

    /// Makes this the subscriber of a socket with hooks. It receives nothing before the socket's connect
    /// hook, and frames as well as events after it.
    pub fn select_socket(&mut self, socket: SocketId) {
        self.frames = Some(FrameFilter::new(socket));
    }

    fn receives(&self, event: &FeedEvent) -> bool {
        self.topics.matches(&event.topic) && self.frames.is_none_or(|frames| frames.is_open())
    }

    /// Returns the cursor of the last entry read.
    pub fn cursor(&self) -> EventId {
        self.cursor
    }

    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Returns the subscriber's position if it has read everything that the node knows of.
    pub fn idle_position(&self, cache: &FeedCache) -> Option<FeedPosition> {
        let Subscriber { cursor, ephemeral_seen, .. } = *self;
        let is_idle = cache.newest == Some(cursor)
            && ephemeral_seen == cache.ephemeral_count()
            && cache.links.last_key_value().is_none_or(|(after, _)| after.call < cursor.call);
        is_idle.then_some(FeedPosition { cursor, ephemeral_seen })
    }

    /// Continues at the position that the subscriber has reached while it was parked.
    pub fn skip_to(&mut self, position: FeedPosition) {
        FeedPosition { cursor: self.cursor, ephemeral_seen: self.ephemeral_seen } = position;
    }

    /// Reads the next entries. `emit` receives each event with its ID, and each ephemeral event without one.
    pub fn read(
        &mut self,
        rules: impl Rules,
        cache: &mut FeedCache,
        mut emit: impl FnMut(Option<EventId>, &FeedEvent),
    ) -> ReadOutcome {
        let mut bytes = 0;
        while bytes < READ_BYTES_MAX {
            if let Some(ephemeral) = self.next_ephemeral_event(cache) {
                bytes += ephemeral.bytes() + 1;
                emit(None, ephemeral);
                continue;
            }
            let (call, index) = match (self.partial_call.take(), cache.link_after(self.cursor)) {
                (Some(partial_call), _) => partial_call,
                (None, Some(Some(call))) => (Arc::clone(call), 0),
                (None, Some(None)) => return ReadOutcome::Gap,
                (None, None) => {
                    cache.to_poll.extend(Some(self.cursor).filter(|cursor| cache.newest != Some(*cursor)));
                    return ReadOutcome::Wait;
                }
            };
            self.cursor = call.id(index);
            self.partial_call = (index + 1 < call.entries.len()).then(|| (Arc::clone(&call), index + 1));
            match call.entries.get(index) {
                Some(FeedEntry::Event(event)) if self.receives(event) => {
                    bytes += event.bytes();
                    emit(Some(self.cursor), event);
                }
                Some(FeedEntry::Recheck(topic))
                    if self.topics.matches(topic) && rules.is_enabled(Rule::RecheckHoldsBack) =>
                {
                    return ReadOutcome::Recheck;
                }
                Some(FeedEntry::Closed(socket)) => return ReadOutcome::Closed(*socket),
                entry => match entry.and_then(|entry| self.frames.as_mut()?.apply(entry)) {
                    Some(SocketOutput::Frame(frame)) => {
                        // Empty frames must count, or one read could be unbounded.
                        bytes += frame.bytes() + 1;
                        emit(Some(self.cursor), frame);
                    }
                    Some(SocketOutput::Connected) => return ReadOutcome::Connected,
                    Some(SocketOutput::Close(frame)) => return ReadOutcome::Close(frame.clone()),
                    None => {}
                },
            }
        }
        ReadOutcome::Full
    }

    /// Returns the next ephemeral event. Each is delivered at the cursor where it was emitted, or not at all.
    fn next_ephemeral_event<'a>(&mut self, cache: &'a FeedCache) -> Option<&'a FeedEvent> {
        let RecentItems { items, evicted, .. } = &cache.ephemeral_events;
        self.ephemeral_seen = self.ephemeral_seen.max(*evicted);
        // The events are in the order of their cursors, so the search stops at the first one that is ahead.
        while let Some(((ephemeral, sockets), _)) = items.get((self.ephemeral_seen - evicted) as usize) {
            let (emitted_at, cursor) = (ephemeral.after, self.cursor);
            if (emitted_at.call, emitted_at.number) > (cursor.call, cursor.number) {
                break;
            }
            self.ephemeral_seen += 1;
            let is_recipient = match sockets {
                Some(sockets) => self.frames.is_some_and(|frames| frames.receives(sockets)),
                None => self.receives(&ephemeral.event),
            };
            if emitted_at == cursor && is_recipient {
                return Some(&ephemeral.event);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;

    fn id(call: u64) -> EventId {
        EventId { call, number: 0, word: 9 }
    }

    fn event(topic: &str, data: impl ToString) -> FeedEvent {
        FeedEvent::text(topic, data.to_string())
    }

    fn call(number: u64, topic: &str) -> PublishedEntries {
        PublishedEntries {
            after: id(number - 1),
            last: id(number),
            entries: vec![FeedEntry::Event(event(topic, number))],
        }
    }

    fn read(subscriber: &mut Subscriber, cache: &mut FeedCache) -> (String, ReadOutcome) {
        let mut received = Vec::new();
        let stop = subscriber
            .read(AllRules, cache, |_, event| received.push(String::from_utf8(event.data.to_vec()).unwrap()));
        (received.join(" "), stop)
    }

    #[test]
    fn polls_missing_links_and_preserves_order() {
        let (mut cache, mut subscriber) =
            (FeedCache::default(), Subscriber::new(id(0), Topics::parse("a, c"), 0));
        cache.handle_notification(FeedNotification::Published(call(2, "b")));
        cache.handle_notification(FeedNotification::Hint(EphemeralEvent {
            after: id(2),
            event: event("c", "soon"),
        }));
        cache.handle_notification(FeedNotification::Hint(EphemeralEvent {
            after: id(2),
            event: event("b", "not for it"),
        }));
        cache.handle_notification(FeedNotification::Published(call(3, "a")));
        assert_eq!(read(&mut subscriber, &mut cache), (String::new(), ReadOutcome::Wait));
        assert_eq!(cache.cursors_to_poll(), &BTreeSet::from([id(0)]));
        cache.handle_poll_reply(id(0), FeedBacklog::All(vec![call(1, "a"), call(2, "b")]));
        assert_eq!(read(&mut subscriber, &mut cache), ("1 soon 3".into(), ReadOutcome::Wait));
        assert_eq!(cache.cursors_to_poll().len(), 0);
    }

    #[test]
    fn cache_is_bounded_and_ages_out() {
        let mut cache = FeedCache::default();
        (1..100_000)
            .for_each(|number| cache.handle_notification(FeedNotification::Published(call(number, "a"))));
        let cached = cache.links.len();
        assert!((10_000..=CACHED_BYTES_MAX / ITEM_OVERHEAD_BYTES).contains(&cached), "{cached}");
        assert_eq!([99_000, 99_900].map(|call| cache.is_far_behind(id(call))), [true, false]);
        cache.evict_old();
        assert_eq!(cache.links.len(), cached);
        cache.evict_old();
        assert_eq!((cache.links.len(), cache.link_order.bytes), (0, 0));
    }
}
