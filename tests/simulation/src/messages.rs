//! Messages from the objects of one shard to those of another, while the owners of both change and lose what is not
//! committed, deliveries are lost, late or doubled, and a repair gives up the end of the sender's log. Each must be carried out
//! once in effect, and in order. The receiver's rows are those of the product's [`inbox`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use shardloom_objects::inbox;
use shardloom_objects::memory::Rows;
use shardloom_objects::messages::{Sent, encode};
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::{Rule, Rules};
use shardloom_sharding::timers::Run;

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;

/// Objects on each side.
const OBJECTS: u64 = 2;
/// Messages that go together.
const TOGETHER: usize = 3;
/// Things that happen in a run, before the faults end.
const STEPS: usize = 300;
/// Committed states that a repair may go back to.
const REPAIRED: usize = 4;

/// A message, counted up over the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Message {
    number: u64,
    from: u64,
    to: u64,
}

impl Message {
    fn row(self) -> Bytes {
        let [from, to, method] = [self.from, self.to, self.number].map(|number| number.to_string());
        encode(&Sent { from, to, method, body: Bytes::new(), known: 0 }).expect(OWN_ROWS).into()
    }
}

/// Why no row is unreadable.
const OWN_ROWS: &str = "the simulation has written it";

/// What the sending shard keeps.
#[derive(Clone, Debug, Default)]
struct Sender {
    outbox: BTreeMap<MessageName, Message>,
    /// All that its log says was sent.
    sent: Vec<Message>,
}

/// What the receiving shard keeps.
#[derive(Clone, Debug, Default)]
struct Receiver {
    rows: Rows,
    /// Carried out, or set aside.
    ended: Vec<Message>,
}

/// A shard's states, each by the position of its last entry.
struct Log<S> {
    states: VecDeque<S>,
    /// The position of the first one.
    first: u64,
    committed: u64,
    epoch: u64,
}

impl<S: Clone + Default> Log<S> {
    fn new() -> Log<S> {
        Log { states: VecDeque::from([S::default()]), first: 0, committed: 0, epoch: 1 }
    }

    fn last(&self) -> u64 {
        self.first + self.states.len() as u64 - 1
    }

    fn at(&self, position: u64) -> S {
        self.states.get((position - self.first) as usize).cloned().unwrap_or_default()
    }

    fn write(&mut self, state: S) {
        self.states.push_back(state);
    }

    /// One more entry is committed, if there is one.
    fn commit(&mut self) {
        self.committed = (self.committed + 1).min(self.last());
        while self.committed - self.first > REPAIRED as u64 {
            self.states.pop_front();
            self.first += 1;
        }
    }

    /// The next owner has all up to there.
    fn pass_on(&mut self, until: u64) {
        self.states.truncate((until - self.first) as usize + 1);
        self.committed = self.committed.min(until);
        self.epoch += 1;
    }
}

/// The two shards, and what is between them.
struct World {
    rules: Without,
    sender: Log<Sender>,
    receiver: Log<Receiver>,
    /// On their way; any may come late, twice or never.
    deliveries: Vec<Vec<(MessageName, Message)>>,
    /// Up to which name all has arrived, once the receiver's log is committed up to that position.
    answers: Vec<(MessageName, u64)>,
    /// The last name of the delivery that the sender waits for.
    under_way: Option<MessageName>,
    /// The same of the last one, whether it was confirmed or not.
    delivered: Option<MessageName>,
}

impl World {
    fn send(&mut self, messages: &[Message]) {
        let last = self.sender.last();
        let mut next = self.sender.at(last);
        for (number, message) in messages.iter().enumerate() {
            let name = MessageName::new(self.rules, Epoch(self.sender.epoch), Position(last), number as u32);
            next.outbox.insert(name, *message);
            next.sent.push(*message);
        }
        self.sender.write(next);
    }

    fn deliver(&mut self) {
        if self.under_way.is_some() {
            return;
        }
        let upto = if self.rules.holds(Rule::MessageLeavesCommitted) {
            self.sender.committed
        } else {
            self.sender.last()
        };
        let from_oldest = self.rules.holds(Rule::MessagesFromOldest);
        let is_next = |name: &MessageName| from_oldest || self.delivered.is_none_or(|last| *name > last);
        let outbox = self.sender.at(upto).outbox;
        let delivery: Vec<_> = outbox.into_iter().filter(|(name, _)| is_next(name)).take(TOGETHER).collect();
        let Some((last, _)) = delivery.last().copied() else { return };
        (self.under_way, self.delivered) = (Some(last), Some(last));
        self.deliveries.push(delivery);
    }

    fn arrive(&mut self, delivery: &[(MessageName, Message)]) {
        let Some((upto, _)) = delivery.last().copied() else { return };
        let mut next = self.receiver.at(self.receiver.last());
        let messages = delivery.iter().map(|(name, message)| (*name, message.row())).collect();
        let delivery =
            Delivery { from: "w".into(), from_shard: ShardId(0), origin: 0, to_shard: ShardId(1), messages };
        let (new, mark) = inbox::delivered(self.rules, &next.rows, &delivery, |_| true).expect(OWN_ROWS);
        if mark.is_some() {
            next.rows.apply(inbox::keep(&next.rows, new, 0).expect(OWN_ROWS).writes.into_iter().chain(mark));
            self.receiver.write(next);
        }
        self.answers.push((upto, self.receiver.last()));
    }

    /// An answer reaches the sender, if it may have left.
    fn confirm(&mut self, at: usize) {
        let (upto, rests_on) = self.answers[at];
        if rests_on > self.receiver.committed && self.rules.holds(Rule::MessageConfirmedCommitted) {
            return;
        }
        self.answers.swap_remove(at);
        let mut next = self.sender.at(self.sender.last());
        next.outbox.retain(|name, _| *name > upto);
        self.sender.write(next);
        self.under_way = self.under_way.filter(|waits_for| *waits_for > upto);
    }

    /// An object carries out a message, or tries to.
    fn run(&mut self, object: u64, run: Run) {
        let (mut next, key) = (self.receiver.at(self.receiver.last()), object.to_string());
        let Some((number, message)) = inbox::next(self.rules, &next.rows, &key).expect(OWN_ROWS) else {
            return;
        };
        let changed = inbox::tried(&next.rows, (&key, number, &message), (run, None), 0).expect(OWN_ROWS);
        if let Some((_, from)) = message.from.filter(|_| changed.waiting < 0) {
            let [number, from] = [message.method, from].map(|text| text.parse().expect(OWN_ROWS));
            next.ended.push(Message { number, from, to: object });
        }
        next.rows.apply(changed.writes);
        self.receiver.write(next);
    }

    /// Without any further fault everything comes to its end.
    fn settle(&mut self) {
        self.deliveries.clear();
        self.answers.clear();
        self.under_way = None;
        for _ in 0..STEPS {
            while self.sender.committed < self.sender.last() {
                self.sender.commit();
            }
            self.deliver();
            for delivery in std::mem::take(&mut self.deliveries) {
                self.arrive(&delivery);
            }
            (0..OBJECTS).for_each(|object| self.run(object, Run::Done));
            while self.receiver.committed < self.receiver.last() {
                self.receiver.commit();
            }
            while !self.answers.is_empty() {
                self.confirm(0);
            }
        }
    }

    /// What is wrong in the end; `given_up` are messages that a repair may have taken back.
    fn wrong(&self, given_up: &BTreeSet<u64>) -> Option<String> {
        let sent = self.sender.at(self.sender.last()).sent;
        let ended = self.receiver.at(self.receiver.last()).ended;
        let times = |message: &Message| ended.iter().filter(|found| *found == message).count();
        if let Some(message) = ended.iter().find(|message| times(message) > 1) {
            return Some(format!("{message:?} is carried out twice"));
        }
        if let Some(message) = sent.iter().find(|message| times(message) == 0) {
            return Some(format!("{message:?} is lost"));
        }
        let is_sent = |message: &Message| sent.contains(message) || given_up.contains(&message.number);
        if let Some(message) = ended.iter().find(|message| !is_sent(message)) {
            return Some(format!("{message:?} is carried out and was never sent"));
        }
        let pairs = ended.iter().map(|message| (message.from, message.to)).collect::<BTreeSet<_>>();
        let of = |pair| ended.iter().filter(move |message| (message.from, message.to) == pair);
        let is_mixed_up = |pair: &(u64, u64)| !of(*pair).is_sorted_by_key(|message| message.number);
        pairs.iter().find(|pair| is_mixed_up(pair)).map(|pair| format!("{pair:?} are out of order"))
    }
}

/// Runs one seed.
///
/// # Errors
/// A message is lost, carried out twice or out of order, or was never sent.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let mut world = World {
        rules,
        sender: Log::new(),
        receiver: Log::new(),
        deliveries: Vec::new(),
        answers: Vec::new(),
        under_way: None,
        delivered: None,
    };
    let (mut numbers, mut given_up) = (0, BTreeSet::new());
    for _ in 0..STEPS {
        match random.range(0, 99) {
            0..15 => {
                let (from, to) = (random.range(1, OBJECTS), random.range(0, OBJECTS - 1));
                let count = random.range(1, 2);
                let messages: Vec<Message> =
                    (1..=count).map(|more| Message { number: numbers + more, from, to }).collect();
                numbers += count;
                world.send(&messages);
            }
            15..30 => world.deliver(),
            30..45 if !world.deliveries.is_empty() => {
                let at = random.range(0, world.deliveries.len() as u64 - 1) as usize;
                // It may come once more.
                let delivery = match random.permille(300) {
                    true => world.deliveries[at].clone(),
                    false => world.deliveries.swap_remove(at),
                };
                world.arrive(&delivery);
            }
            45..60 if !world.answers.is_empty() => {
                let at = random.range(0, world.answers.len() as u64 - 1) as usize;
                world.confirm(at);
            }
            // The sender has waited for long enough.
            60..64 => world.under_way = None,
            64..79 => {
                let run = *random.pick(&[Run::Done, Run::Done, Run::Failed, Run::Refused]);
                world.run(random.range(0, OBJECTS - 1), run);
            }
            79..87 => world.sender.commit(),
            87..95 => world.receiver.commit(),
            95..97 => {
                let until = random.range(world.sender.committed, world.sender.last());
                world.sender.pass_on(until);
                (world.under_way, world.delivered) = (None, None);
            }
            97..99 => {
                let until = random.range(world.receiver.committed, world.receiver.last());
                world.receiver.pass_on(until);
                world.answers.retain(|(_, rests_on)| *rests_on <= until);
            }
            99 => {
                let until = random.range(world.sender.first, world.sender.last());
                let before = world.sender.at(world.sender.committed).sent;
                world.sender.pass_on(until);
                let kept = world.sender.at(until).sent;
                given_up.extend(before.iter().filter(|sent| !kept.contains(sent)).map(|sent| sent.number));
                (world.under_way, world.delivered) = (None, None);
            }
            _ => {}
        }
    }
    world.settle();
    world.wrong(&given_up).map_or(Ok(()), |words| Err(Violation(words)))
}
