//! An object with followers on two nodes. Its shard changes its owner, nodes start anew, its feed is removed, and what nodes
//! say to each other is lost, doubled and reordered.
//!
//! The state is a list of numbers, and each event adds one. So what a follower has been told is always the beginning of that
//! list; once faults end it is all of it, after one round of asking. [`shardloom_objects::feed`] decides at the `owner`, and
//! [`shardloom_objects::following`] at the nodes.

mod owner;

use std::collections::BTreeSet;

use shardloom_objects::feed::CALLS_KEPT;
use shardloom_objects::following::{Chain, Follower, Stop, Topics};
use shardloom_protocol::live::{Behind, EventId, News};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use crate::shard_log::list_of;
use owner::{BALANCE, BANS, Call, NUMBERS, Owner};

/// Things that happen in a run.
const STEPS: usize = 600;
const NODES: usize = 2;
/// Each follows through the node of its number, modulo [`NODES`]. The first may be banned.
const CLIENTS: usize = 3;

/// What is on its way between nodes.
#[derive(Clone)]
enum Packet {
    News(usize, News),
    Follow(usize, EventId),
    Behind(usize, EventId, Behind),
    /// The answer to a client's question, by its number: the state and a place, or a refusal.
    Answer(usize, u64, Option<(Vec<u64>, EventId)>),
}

#[derive(Default)]
struct Client {
    /// The state, and the events since.
    told: Vec<u64>,
    /// The place that it names when it comes back.
    last: Option<EventId>,
    follower: Option<Follower>,
    /// The number of its question that is under way.
    asking: Option<u64>,
    is_refused: bool,
}

struct Run {
    rules: Without,
    owner: Owner,
    chains: [Chain; NODES],
    clients: [Client; CLIENTS],
    network: Vec<Packet>,
    /// Balances that hints have shown.
    hinted: BTreeSet<u64>,
    questions: u64,
}

/// Runs one seed.
///
/// # Errors
/// One of these promises is broken.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let (mut random, (chains, clients, network, hinted)) = (Random::new(seed), Default::default());
    let mut run =
        Run { rules, owner: Owner::new(rules, seed), chains, clients, network, hinted, questions: 0 };
    for step in 0..STEPS {
        let done = run.step(&mut random).and_then(|()| run.check());
        done.map_err(|wrong| Violation(format!("step {step}: {}", wrong.0)))?;
    }
    // Nodes do this every few seconds.
    run.settle()?;
    run.chains.iter_mut().for_each(Chain::doubt);
    run.settle()?;
    let all = list_of(run.owner.log.rows(), NUMBERS);
    match run.clients.iter().position(|client| !client.is_refused && client.told != all) {
        Some(client) => {
            Err(Violation(format!("faults have ended, and client {client} lacks the newest event")))
        }
        None => Ok(()),
    }
}

impl Run {
    fn step(&mut self, random: &mut Random) -> Result<(), Violation> {
        let (node, client) = (random.range(0, 1) as usize, random.range(0, CLIENTS as u64 - 1) as usize);
        match random.range(0, 199) {
            0..=14 => self.owner.begin(Call::Publishes(random.range(1, 3))),
            15..=20 => self.owner.begin(Call::Pays),
            21 | 22 => self.owner.begin(Call::Mends),
            23 if random.permille(300) => self.owner.begin(Call::Bans),
            24 if random.permille(100) => {
                for _ in 0..=CALLS_KEPT {
                    self.owner.begin(Call::Publishes(1));
                    (0..2).try_for_each(|_| self.owner.go_on_with_call())?;
                }
            }
            25..=34 => self.owner.hint()?,
            35..=64 => self.owner.go_on_with_call()?,
            65..=89 => self.owner.go_on_with_question(random.bits() as usize)?,
            90..=109 => self.owner.log.commit_one(),
            110..=113 => self.owner.change(random),
            114 | 115 => self.start_anew(node),
            116 | 117 => self.chains[node].doubt(),
            118 => self.chains[node].age(),
            119..=126 => self.fetch(node),
            127..=149 => self.read(client)?,
            _ if self.network.is_empty() => {}
            _ => {
                let packet = self.network.swap_remove(random.bits() as usize % self.network.len());
                let is_answer = matches!(packet, Packet::Answer(..));
                self.network.extend(random.permille(50).then(|| packet.clone()));
                if is_answer || random.permille(900) {
                    self.deliver(packet)?;
                }
            }
        }
        self.network.extend(self.owner.release());
        Ok(())
    }

    /// Has all happen that can, without faults.
    fn settle(&mut self) -> Result<(), Violation> {
        for round in 0..30 {
            self.owner.go_on_with_call()?;
            self.owner.go_on_with_question(round)?;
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
        self.network.extend(self.chains[node].wanted().iter().map(|place| Packet::Follow(node, *place)));
    }

    fn start_anew(&mut self, node: usize) {
        self.chains[node] = Chain::default();
        for client in self.clients.iter_mut().skip(node).step_by(NODES) {
            (client.follower, client.asking) = (None, None);
        }
    }

    fn deliver(&mut self, packet: Packet) -> Result<(), Violation> {
        match packet {
            Packet::News(node, news) => self.chains[node].hear(news),
            Packet::Follow(node, place) => self.owner.follow(node, place)?,
            Packet::Behind(node, place, behind) => drop(self.chains[node].learn(place, behind)),
            Packet::Answer(at, number, answer) => {
                let client = &mut self.clients[at];
                if client.asking.take_if(|asking| *asking == number).is_none() {
                    return Ok(());
                }
                let Some((state, place)) = answer else {
                    client.is_refused = true;
                    return Ok(());
                };
                if client.last.replace(place) != Some(place) {
                    (client.told, client.follower) = (state, None);
                }
                let hinted = self.chains[at % NODES].hinted();
                client.follower.get_or_insert_with(|| Follower::new(place, Topics::of("*"), hinted));
            }
        }
        Ok(())
    }

    /// A client reads on, or has its question asked.
    fn read(&mut self, at: usize) -> Result<(), Violation> {
        let Client { told, last, follower, asking: asking @ None, is_refused: false } = &mut self.clients[at]
        else {
            return Ok(());
        };
        let mut is_early = false;
        if let Some(follower) = follower {
            let stop = follower.read(self.rules, &mut self.chains[at % NODES], |id, event| {
                let numbers: Vec<u64> = event.data.split(' ').filter_map(|word| word.parse().ok()).collect();
                match (id, &numbers[..]) {
                    (None, [events, balances @ ..]) => {
                        is_early |= (told.len() as u64) < *events;
                        self.hinted.extend(balances);
                    }
                    _ => told.extend(numbers),
                }
            });
            *last = (stop != Stop::Gap).then(|| follower.place());
            if is_early {
                return Err(Violation("a hint has come before an event from before its call".into()));
            }
            if !matches!(stop, Stop::Gap | Stop::Recheck) {
                return Ok(());
            }
        }
        self.questions += 1;
        *asking = Some(self.questions);
        self.owner.ask(at, self.questions, *last);
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        let rows = self.owner.log.rows();
        let (all, balances) = (list_of(rows, NUMBERS), list_of(rows, BALANCE));
        if let Some(client) = self.clients.iter().position(|client| !all.starts_with(&client.told)) {
            return Err(Violation(format!("client {client} has missed an event, or has one that never was")));
        }
        if list_of(rows, BANS).first().is_some_and(|events| self.clients[0].told.len() as u64 > *events) {
            return Err(Violation("who was banned reads on".into()));
        }
        match self.hinted.iter().find(|balance| !balances.contains(balance)) {
            Some(_) => Err(Violation("a hint has shown a balance that never was".into())),
            None => Ok(()),
        }
    }
}
