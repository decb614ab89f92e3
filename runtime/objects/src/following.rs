//! The feed of an object at the node of its followers (rules 40 to 42).
//!
//! The node knows links of a [`Chain`]: what is behind a place. They come as news, or as answers to what it has asked, in any
//! order, twice or never. Each [`Follower`] walks from link to link by itself. Where one is missing, the node asks for it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use shardloom_protocol::live::{Behind, Entry, Event, EventId, Hint, News, Published, SocketId};
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::feed::ALL_TOPICS;

/// Links, and hints, of one object that a node holds. Whoever is further behind has them read again.
const HELD_MAX: usize = 256;
/// Bytes of each of the two.
const HELD_BYTES_MAX: usize = 1 << 20;
/// Bytes that a follower reads at once: they are in memory until its client has taken them.
const READ_BYTES_MAX: usize = 16 << 10;

/// What a node knows of one feed.
#[derive(Debug, Default)]
pub struct Chain {
    /// What is behind each place; none for a gap.
    links: Held<(EventId, Option<Arc<Published>>)>,
    hints: Held<Hint>,
    /// The place behind which there is nothing, as far as is known.
    newest: Option<EventId>,
    /// Places that the owner is to be asked for.
    wanted: BTreeSet<EventId>,
}

impl Chain {
    /// Takes what the owner tells unasked.
    pub fn hear(&mut self, news: News) {
        match news {
            News::Published(published) => {
                self.newest = Some(published.last);
                self.link(published);
            }
            News::Hint(hint) => self.hints.add(hint.event.bytes(), hint),
            News::Removed => self.newest = None,
        }
    }

    /// Takes the owner's answer about a place. Says whether followers may have something new to read.
    pub fn learn(&mut self, place: EventId, behind: Behind) -> bool {
        let is_new = !matches!(&behind, Behind::All(calls) if calls.is_empty() && self.newest.is_none_or(|newest| newest == place));
        self.wanted.remove(&place);
        match behind {
            Behind::All(calls) => {
                let last = calls.last().map_or(place, |call| call.last);
                calls.into_iter().for_each(|call| self.link(call));
                // News may have overtaken the answer.
                if self.behind(last).is_none() {
                    self.newest = Some(last);
                }
            }
            Behind::Some(calls) => calls.into_iter().for_each(|call| self.link(call)),
            Behind::Gap => {
                self.newest.take_if(|newest| *newest == place);
                self.links.add(0, (place, None));
            }
        }
        is_new
    }

    /// The places that the owner is to be asked for.
    pub fn wanted(&self) -> &BTreeSet<EventId> {
        &self.wanted
    }

    /// Has the owner asked whether there is anything new: news may have been lost.
    pub fn doubt(&mut self) {
        self.wanted.extend(self.newest);
    }

    /// Lets go of what was there when this was last called.
    pub fn age(&mut self) {
        self.links.age();
        self.hints.age();
    }

    /// How many hints there have been.
    pub fn hinted(&self) -> u64 {
        self.hints.gone + self.hints.items.len() as u64
    }

    fn link(&mut self, published: Published) {
        self.wanted.remove(&published.after);
        if self.behind(published.after).is_none() {
            self.links.add(published.bytes(), (published.after, Some(Arc::new(published))));
        }
    }

    fn behind(&self, place: EventId) -> Option<Option<&Arc<Published>>> {
        self.links.items.iter().rfind(|((after, _), _)| *after == place).map(|((_, link), _)| link.as_ref())
    }
}

/// The newest of some things, each with its bytes.
#[derive(Debug)]
struct Held<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
    /// How many were let go of.
    gone: u64,
    /// How many there had been at the last [`Held::age`].
    old: u64,
}

impl<T> Default for Held<T> {
    fn default() -> Held<T> {
        Held { items: VecDeque::new(), bytes: 0, gone: 0, old: 0 }
    }
}

impl<T> Held<T> {
    fn add(&mut self, bytes: usize, item: T) {
        self.items.push_back((item, bytes));
        self.bytes += bytes;
        while self.items.len() > HELD_MAX || self.bytes > HELD_BYTES_MAX {
            self.let_go();
        }
    }

    fn age(&mut self) {
        while self.gone < self.old {
            self.let_go();
        }
        self.old = self.gone + self.items.len() as u64;
        self.items.shrink_to_fit();
    }

    fn let_go(&mut self) {
        self.bytes -= self.items.pop_front().map_or(0, |(_, bytes)| bytes);
        self.gone += 1;
    }
}

/// The topics that a follower gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics(BTreeSet<String>);

impl Topics {
    /// Those of a list with commas.
    pub fn of(list: &str) -> Topics {
        Topics(list.split(',').map(str::trim).filter(|topic| !topic.is_empty()).map(str::to_owned).collect())
    }

    /// A number that is the same for the same topics, and hardly ever for others (FNV-1a).
    pub fn digest(&self) -> u32 {
        let bytes = self.0.iter().flat_map(|topic| topic.bytes().chain([b',']));
        bytes.fold(0x811c_9dc5, |digest, byte| (digest ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    }

    fn has(&self, topic: &str) -> bool {
        topic == ALL_TOPICS || self.0.contains(ALL_TOPICS) || self.0.contains(topic)
    }
}

/// Why a follower reads no further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// There is nothing more for now.
    Wait,
    /// It has read as much as it takes at once.
    Full,
    /// Its question is to be asked again, with its place.
    Recheck,
    /// It needs the state again.
    Gap,
    /// The object was told that this socket has ended.
    Closed(SocketId),
}

/// Where one follower is.
#[derive(Debug)]
pub struct Follower {
    place: EventId,
    topics: Topics,
    /// The call that its place is in the midst of, and the next entry.
    within: Option<(Arc<Published>, usize)>,
    /// Hints that it is past.
    hinted: u64,
}

impl Follower {
    /// One whose question was answered with this place and these topics, and was asked after so many hints.
    pub fn new(place: EventId, topics: Topics, hinted: u64) -> Follower {
        Follower { place, topics, within: None, hinted }
    }

    /// The last place that it has passed.
    pub fn place(&self) -> EventId {
        self.place
    }

    /// What it gets.
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Reads on. `tell` gets each event with its id, and each hint without one.
    pub fn read(
        &mut self,
        rules: impl Rules,
        chain: &mut Chain,
        mut tell: impl FnMut(Option<EventId>, &Event),
    ) -> Stop {
        let mut bytes = 0;
        while bytes < READ_BYTES_MAX {
            if let Some(hint) = self.next_hint(chain) {
                bytes += hint.bytes();
                tell(None, hint);
                continue;
            }
            let (call, index) = match (self.within.take(), chain.behind(self.place)) {
                (Some(within), _) => within,
                (None, Some(Some(call))) => (Arc::clone(call), 0),
                (None, Some(None)) => return Stop::Gap,
                (None, None) => {
                    chain.wanted.extend(Some(self.place).filter(|place| chain.newest != Some(*place)));
                    return Stop::Wait;
                }
            };
            self.place = call.id(index);
            self.within = (index + 1 < call.entries.len()).then(|| (Arc::clone(&call), index + 1));
            match call.entries.get(index) {
                Some(Entry::Event(event)) if self.topics.has(&event.topic) => {
                    bytes += event.bytes();
                    tell(Some(self.place), event);
                }
                Some(Entry::Recheck(topic))
                    if self.topics.has(topic) && rules.holds(Rule::RecheckHoldsBack) =>
                {
                    return Stop::Recheck;
                }
                Some(Entry::Closed(socket)) => return Stop::Closed(*socket),
                _ => {}
            }
        }
        Stop::Full
    }

    /// A hint comes at the place where it was given, or never.
    fn next_hint<'a>(&mut self, chain: &'a Chain) -> Option<&'a Event> {
        let Held { items, gone, .. } = &chain.hints;
        let mut unread = (*gone..).zip(items).skip(self.hinted.saturating_sub(*gone) as usize);
        let (number, (hint, _)) =
            unread.find(|(_, (hint, _))| hint.after == self.place && self.topics.has(&hint.event.topic))?;
        self.hinted = number + 1;
        Some(&hint.event)
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;

    fn id(call: u64) -> EventId {
        EventId { call, number: 0, word: 9 }
    }

    fn event(topic: &str, data: impl ToString) -> Event {
        Event { topic: topic.into(), data: data.to_string() }
    }

    fn call(number: u64, topic: &str) -> Published {
        Published {
            after: id(number - 1),
            last: id(number),
            entries: vec![Entry::Event(event(topic, number))],
        }
    }

    fn read(follower: &mut Follower, chain: &mut Chain) -> (String, Stop) {
        let mut told = Vec::new();
        let stop = follower.read(AllRules, chain, |_, event| told.push(event.data.clone()));
        (told.join(" "), stop)
    }

    #[test]
    fn what_is_missing_is_asked_for_and_a_hint_comes_behind_the_events_before_it() {
        let (mut chain, mut follower) = (Chain::default(), Follower::new(id(0), Topics::of("a, c"), 0));
        chain.hear(News::Published(call(2, "b")));
        chain.hear(News::Hint(Hint { after: id(2), event: event("c", "soon") }));
        chain.hear(News::Hint(Hint { after: id(2), event: event("b", "not for it") }));
        chain.hear(News::Published(call(3, "a")));
        assert_eq!(read(&mut follower, &mut chain), (String::new(), Stop::Wait));
        assert_eq!(chain.wanted(), &BTreeSet::from([id(0)]));
        chain.learn(id(0), Behind::All(vec![call(1, "a"), call(2, "b")]));
        assert_eq!(read(&mut follower, &mut chain), ("1 soon 3".into(), Stop::Wait));
        assert_eq!(chain.wanted().len(), 0);
    }

    #[test]
    fn a_node_holds_a_bounded_part_of_a_feed_and_nothing_of_a_silent_one() {
        let mut chain = Chain::default();
        (1..1_000).for_each(|number| chain.hear(News::Published(call(number, "a"))));
        assert_eq!(chain.links.items.len(), HELD_MAX);
        chain.age();
        assert_eq!(chain.links.items.len(), HELD_MAX);
        chain.age();
        assert_eq!((chain.links.items.len(), chain.links.bytes), (0, 0));
    }
}
