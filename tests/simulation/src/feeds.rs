//! Simulates an object with subscribers on two nodes. Its shard changes owners, nodes restart, its feed is
//! removed, and messages between nodes are lost, duplicated and reordered.
//!
//! The state is a list of numbers, and each event appends one. A subscriber must always have received a
//! prefix of that list. Once faults end, it must have the whole list after one round of polling. The logic
//! under test is [`shardloom_objects::feed`] on the `owner` and [`shardloom_objects::subscription`] on the
//! nodes.

mod owner;

use std::collections::BTreeSet;

use shardloom_objects::feed::CALLS_RETAINED;
use shardloom_objects::subscription::{FeedCache, ReadOutcome, Subscriber, Topics};
use shardloom_protocol::live::{EventId, FeedBacklog, FeedNotification};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::read_list;
use owner::{BALANCE, BANS, FeedCall, FeedOwner, NUMBERS};

/// The number of steps in a run.
const STEPS: usize = 600;
const NODES: usize = 2;
/// The number of clients. Client `i` subscribes through node `i` modulo [`NODES`]. The first client may be
/// banned.
const CLIENTS: usize = 3;

/// A message between nodes.
#[derive(Clone)]
enum FeedPacket {
    Notification(usize, FeedNotification),
    Subscribe(usize, EventId),
    CatchUp(usize, EventId, FeedBacklog),
    /// The reply to a client's query, with the query's number. It holds the state and a cursor, or `None` for
    /// a rejection.
    Reply(usize, u64, Option<(Vec<u64>, EventId)>),
}

#[derive(Default)]
struct FeedClient {
    /// The initial state and the events received since.
    received: Vec<u64>,
    /// The cursor that the client sends when it reconnects.
    last_cursor: Option<EventId>,
    subscriber: Option<Subscriber>,
    /// The number of the client's query in flight.
    pending_query: Option<u64>,
    is_rejected: bool,
}

struct FeedSimulation {
    rules: RuleSet,
    owner: FeedOwner,
    chains: [FeedCache; NODES],
    clients: [FeedClient; CLIENTS],
    network: Vec<FeedPacket>,
    /// Balances that were seen in ephemeral events.
    seen_balances: BTreeSet<u64>,
    query_count: u64,
}

/// Runs one seed.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let (mut random, (chains, clients, network, seen_balances)) = (Random::new(seed), Default::default());
    let mut sim = FeedSimulation {
        rules,
        owner: FeedOwner::new(rules, seed),
        chains,
        clients,
        network,
        seen_balances,
        query_count: 0,
    };
    for step in 0..STEPS {
        let result = sim.step(&mut random).and_then(|()| sim.check());
        result.map_err(|violation| Violation(format!("step {step}: {}", violation.0)))?;
    }
    // Real nodes poll like this every few seconds.
    sim.settle()?;
    sim.chains.iter_mut().for_each(FeedCache::request_poll);
    sim.settle()?;
    let numbers = read_list(sim.owner.log.rows(), NUMBERS);
    match sim.clients.iter().position(|client| !client.is_rejected && client.received != numbers) {
        Some(client) => {
            Err(Violation(format!("faults have ended, and client {client} lacks the newest event")))
        }
        None => Ok(()),
    }
}

impl FeedSimulation {
    fn step(&mut self, random: &mut Random) -> Result<(), Violation> {
        let (node, client) = (random.range(0, 1) as usize, random.range(0, CLIENTS as u64 - 1) as usize);
        match random.range(0, 199) {
            0..=14 => self.owner.start_call(FeedCall::Publish(random.range(1, 3))),
            15..=20 => self.owner.start_call(FeedCall::Pay),
            21 | 22 => self.owner.start_call(FeedCall::EditState),
            23 if random.permille(300) => self.owner.start_call(FeedCall::Ban),
            24 if random.permille(100) => {
                for _ in 0..=CALLS_RETAINED {
                    self.owner.start_call(FeedCall::Publish(1));
                    (0..2).try_for_each(|_| self.owner.advance_call())?;
                }
            }
            25..=34 => self.owner.send_ephemeral_event()?,
            35..=64 => self.owner.advance_call()?,
            65..=89 => self.owner.advance_query(random.bits() as usize)?,
            90..=109 => self.owner.log.commit_one(),
            110..=113 => self.owner.fail_over(random),
            114 | 115 => self.restart_node(node),
            116 | 117 => self.chains[node].request_poll(),
            118 => self.chains[node].evict_old(),
            119..=126 => self.fetch(node),
            127..=149 => self.read(client)?,
            _ if self.network.is_empty() => {}
            _ => {
                let packet = self.network.swap_remove(random.bits() as usize % self.network.len());
                let is_reply = matches!(packet, FeedPacket::Reply(..));
                self.network.extend(random.permille(50).then(|| packet.clone()));
                if is_reply || random.permille(900) {
                    self.deliver(packet)?;
                }
            }
        }
        self.network.extend(self.owner.release());
        Ok(())
    }

    /// Runs all pending work without injecting faults.
    fn settle(&mut self) -> Result<(), Violation> {
        for round in 0..30 {
            self.owner.advance_call()?;
            self.owner.advance_query(round)?;
            self.owner.log.commit_all();
            self.network.extend(self.owner.release());
            std::mem::take(&mut self.network).into_iter().try_for_each(|packet| self.deliver(packet))?;
            (0..CLIENTS).try_for_each(|client| self.read(client))?;
            (0..NODES).for_each(|node| self.fetch(node));
            self.check()?;
        }
        Ok(())
    }

    fn fetch(&mut self, node: usize) {
        self.network.extend(
            self.chains[node].cursors_to_poll().iter().map(|cursor| FeedPacket::Subscribe(node, *cursor)),
        );
    }

    fn restart_node(&mut self, node: usize) {
        self.chains[node] = FeedCache::default();
        for client in self.clients.iter_mut().skip(node).step_by(NODES) {
            (client.subscriber, client.pending_query) = (None, None);
        }
    }

    fn deliver(&mut self, packet: FeedPacket) -> Result<(), Violation> {
        match packet {
            FeedPacket::Notification(node, notification) => {
                self.chains[node].handle_notification(notification)
            }
            FeedPacket::Subscribe(node, cursor) => self.owner.subscribe(node, cursor)?,
            FeedPacket::CatchUp(node, cursor, catch_up) => {
                self.chains[node].handle_poll_reply(cursor, catch_up);
            }
            FeedPacket::Reply(client_index, number, reply) => {
                let client = &mut self.clients[client_index];
                if client.pending_query.take_if(|pending_query| *pending_query == number).is_none() {
                    return Ok(());
                }
                let Some((state, cursor)) = reply else {
                    client.is_rejected = true;
                    return Ok(());
                };
                if client.last_cursor.replace(cursor) != Some(cursor) {
                    (client.received, client.subscriber) = (state, None);
                }
                let ephemeral_count = self.chains[client_index % NODES].ephemeral_count();
                client
                    .subscriber
                    .get_or_insert_with(|| Subscriber::new(cursor, Topics::parse("*"), ephemeral_count));
            }
        }
        Ok(())
    }

    /// Reads a client's next events, or sends its query.
    fn read(&mut self, client_index: usize) -> Result<(), Violation> {
        let FeedClient {
            received,
            last_cursor: last,
            subscriber,
            pending_query: pending_query @ None,
            is_rejected: false,
        } = &mut self.clients[client_index]
        else {
            return Ok(());
        };
        let mut is_early = false;
        if let Some(subscriber) = subscriber {
            let stop = subscriber.read(self.rules, &mut self.chains[client_index % NODES], |id, event| {
                let numbers: Vec<u64> = String::from_utf8_lossy(&event.data)
                    .split(' ')
                    .filter_map(|word| word.parse().ok())
                    .collect();
                match (id, &numbers[..]) {
                    (None, [events, balances @ ..]) => {
                        is_early |= (received.len() as u64) < *events;
                        self.seen_balances.extend(balances);
                    }
                    _ => received.extend(numbers),
                }
            });
            *last = (stop != ReadOutcome::Gap).then(|| subscriber.cursor());
            if is_early {
                return Err(Violation("a hint has come before an event from before its call".into()));
            }
            if !matches!(stop, ReadOutcome::Gap | ReadOutcome::Recheck) {
                return Ok(());
            }
        }
        self.query_count += 1;
        *pending_query = Some(self.query_count);
        self.owner.start_query(client_index, self.query_count, *last);
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        let rows = self.owner.log.rows();
        let (numbers, balances) = (read_list(rows, NUMBERS), read_list(rows, BALANCE));
        if let Some(client) = self.clients.iter().position(|client| !numbers.starts_with(&client.received)) {
            return Err(Violation(format!("client {client} has missed an event, or has one that never was")));
        }
        if read_list(rows, BANS).first().is_some_and(|events| self.clients[0].received.len() as u64 > *events)
        {
            return Err(Violation("who was banned reads on".into()));
        }
        match self.seen_balances.iter().find(|balance| !balances.contains(balance)) {
            Some(_) => Err(Violation("a hint has shown a balance that never was".into())),
            None => Ok(()),
        }
    }
}
