//! The owner of the object: its call, its questions, and what waits for commits. The lock of the object is modelled.

use std::collections::BTreeSet;

use shardloom_objects::questions::answered_after;
use shardloom_objects::{Write, feed};
use shardloom_protocol::live::{Entry, Event, EventId, Hint, News};
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use super::{NODES, Packet};
use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use crate::shard_log::{ShardLog, list_of, row_of, row_with};

const KEY: &str = "b7";
/// The row with the state.
pub(super) const NUMBERS: &str = "numbers";
/// The row with all balances that there have been. No event tells of them.
pub(super) const BALANCE: &str = "balance";
/// The row with the length of the state when the first client was banned.
pub(super) const BANS: &str = "bans";

/// What a call does.
#[derive(Clone, Copy)]
pub(super) enum Call {
    /// Adds so many numbers, each with its event.
    Publishes(u64),
    /// Changes the balance.
    Pays,
    /// Adds a number by hand, which removes the feed.
    Mends,
    /// Bans the first client.
    Bans,
}

/// A batch, and the news that it makes.
type Made = (Vec<Write>, Option<News>);

struct Question {
    client: usize,
    number: u64,
    after: Option<EventId>,
    /// The state, once it is read. None for who is banned.
    read: Option<Option<Vec<u64>>>,
}

pub(super) struct Owner {
    rules: Without,
    pub(super) log: ShardLog,
    random: Random,
    numbers: u64,
    /// The call under way, and its batch where that is made too early.
    call: Option<(Call, Option<Made>)>,
    questions: Vec<Question>,
    /// The nodes that get news.
    audience: BTreeSet<usize>,
    /// What leaves once the log is committed so far; an answer with the place that its client has named.
    gated: Vec<(Position, Packet, Option<EventId>)>,
}

impl Owner {
    pub(super) fn new(rules: Without, seed: u64) -> Owner {
        let (call, questions, audience, gated) = Default::default();
        Owner {
            rules,
            log: ShardLog::new(),
            random: Random::new(!seed),
            numbers: 0,
            call,
            questions,
            audience,
            gated,
        }
    }

    pub(super) fn begin(&mut self, call: Call) {
        self.call.get_or_insert((call, None));
    }

    pub(super) fn ask(&mut self, client: usize, number: u64, after: Option<EventId>) {
        self.questions.push(Question { client, number, after, read: None });
    }

    /// The call under way shows how many events there are, and the balance.
    pub(super) fn hint(&mut self) -> Result<(), Violation> {
        let rows = self.log.rows();
        let Some(after) = feed::head(rows, KEY)?.filter(|_| self.call.is_some()) else { return Ok(()) };
        let balance = list_of(rows, BALANCE).last().map(u64::to_string).unwrap_or_default();
        let event = event(format!("{} {balance}", list_of(rows, NUMBERS).len()));
        self.tell(feed::hinted_after(self.rules, self.log.last()), News::Hint(Hint { after, event }));
        Ok(())
    }

    pub(super) fn go_on_with_call(&mut self) -> Result<(), Violation> {
        let is_asked = self.questions.iter().any(|question| question.read.is_some());
        match self.call.take() {
            Some((call, None)) if !self.rules.holds(Rule::KeptOnceFollowed) => {
                self.call = Some((call, Some(self.make(call)?)));
            }
            call if is_asked && self.rules.holds(Rule::PlaceWithState) => self.call = call,
            Some((call, made)) => {
                let (batch, news) = made.map_or_else(|| self.make(call), Ok)?;
                self.log.write(batch);
                if let Some(news) = news {
                    self.tell(feed::told_after(self.rules, self.log.last()), news);
                }
            }
            None => {}
        }
        Ok(())
    }

    fn make(&mut self, call: Call) -> Result<Made, Violation> {
        let (rows, first) = (self.log.rows(), self.numbers + 1);
        self.numbers += if let Call::Publishes(count) = call { count } else { 1 };
        let new: Vec<u64> = (first..=self.numbers).collect();
        let (write, staged) = match call {
            Call::Pays => return Ok((vec![row_of(rows, BALANCE, first)], None)),
            Call::Mends => (row_of(rows, NUMBERS, first), feed::removed()),
            Call::Bans => {
                let events = list_of(rows, NUMBERS).len() as u64;
                (row_of(rows, BANS, events), feed::staged(&[Entry::Recheck("*".into())]))
            }
            Call::Publishes(_) => {
                let events: Vec<Entry> =
                    new.iter().map(|number| Entry::Event(event(number.to_string()))).collect();
                (row_with(rows, NUMBERS, &new), feed::staged(&events))
            }
        };
        let (mut batch, news) = feed::kept(self.rules, rows, (KEY, staged), self.random.bits() as u32)?;
        batch.push(write);
        Ok((batch, news))
    }

    /// One of the questions reads the state, or gets its place.
    pub(super) fn go_on_with_question(&mut self, which: usize) -> Result<(), Violation> {
        let Some(at) = which.checked_rem(self.questions.len()) else { return Ok(()) };
        let Question { client, number, after, .. } = self.questions[at];
        let Some(state) = self.questions[at].read.take() else {
            let is_banned = client == 0 && !list_of(self.log.rows(), BANS).is_empty();
            self.questions[at].read = Some((!is_banned).then(|| list_of(self.log.rows(), NUMBERS)));
            return Ok(());
        };
        self.questions.remove(at);
        let head = match feed::head(self.log.rows(), KEY)? {
            Some(head) => head,
            None => {
                let (head, batch) = feed::begun(self.rules, KEY, self.random.bits() as u32, 0)?;
                self.log.write(batch);
                head
            }
        };
        self.audience.insert(client % NODES);
        let place = feed::place_of(self.rules, self.log.rows(), (KEY, head), after)?;
        let answer = Packet::Answer(client, number, state.map(|state| (state, place)));
        self.gated.push((answered_after(self.rules, self.log.last()), answer, after));
        Ok(())
    }

    pub(super) fn follow(&mut self, node: usize, place: EventId) -> Result<(), Violation> {
        self.audience.insert(node);
        let behind = Packet::Behind(node, place, feed::behind(self.rules, self.log.rows(), KEY, place)?);
        self.gated.push((feed::told_after(self.rules, self.log.last()), behind, None));
        Ok(())
    }

    fn tell(&mut self, upto: Position, news: News) {
        self.gated.extend(self.audience.iter().map(|node| (upto, Packet::News(*node, news.clone()), None)));
    }

    /// What may leave by now.
    pub(super) fn release(&mut self) -> Vec<Packet> {
        let committed = self.log.committed();
        self.gated.extract_if(.., |(upto, ..)| *upto <= committed).map(|(_, packet, _)| packet).collect()
    }

    /// Another owner knows what is in its log, and nothing else. Questions are routed to it.
    pub(super) fn change(&mut self, random: &mut Random) {
        self.log.change_owner(random);
        (self.call, self.audience) = Default::default();
        self.questions.iter_mut().for_each(|question| question.read = None);
        for (_, packet, after) in std::mem::take(&mut self.gated) {
            if let Packet::Answer(client, number, _) = packet {
                self.ask(client, number, after);
            }
        }
    }
}

fn event(data: String) -> Event {
    Event { topic: "added".into(), data }
}
