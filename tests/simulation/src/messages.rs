//! Messages from the objects of one shard to those of two others, on the product's own rows, [`Channels`], outbox and
//! [`inbox`]. Owners change and lose what is not committed; deliveries are lost, late or doubled; a repair gives up the end
//! of the sender's log; the receiver is undeployed, deleted, gets another shard function, and all is restored from backups.
//! Each message must be carried out once in effect and in order, and when faults end none may stand still.

mod operator;
mod sender;
mod shards;

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_objects::channels::{Channels, RETRY_MS};
use shardloom_objects::inbox;
use shardloom_objects::messages::Sent;
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_sharding::timers::Run;

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use operator::{Backup, Control};
use sender::{AT_ONCE, Pending};
use shards::{Log, Message, State};

/// Objects that get messages.
const KEYS: usize = 3;
/// Things that happen in a run before faults end, at most; and rounds in which all must come to rest after that.
const STEPS_MAX: u64 = 900;
/// Why no row is unreadable.
const OWN_ROWS: &str = "the simulation has written it";

struct World {
    rules: Without,
    random: Random,
    now: u64,
    control: Control,
    backup: Option<Backup>,
    sender: Log,
    receivers: Vec<Log>,
    channels: Channels,
    pending: Vec<Pending>,
    /// Requests on their way, by their numbers; any may come late, twice or never.
    network: Vec<(u64, Delivery)>,
    /// The answers to some, each once this shard's log is committed up to that position.
    answers: Vec<(u64, ShardId, Position)>,
    /// The numbers of the last request, and of the last message.
    requests: u64,
    numbers: u64,
    /// The last message before the receiver's state was deleted, and before its shard function has changed.
    deleted: u64,
    moved: u64,
    /// Messages that may arrive, and need not: a repair has given up their calls, say.
    taken_back: BTreeSet<Message>,
}

impl World {
    fn new(rules: Without, seed: u64) -> World {
        World {
            rules,
            random: Random::new(seed),
            now: 0,
            control: Control::new(),
            backup: None,
            sender: Log::new(State::default()),
            receivers: vec![Log::new(State::default()), Log::new(State::default())],
            channels: Channels::new(AT_ONCE),
            pending: Vec::new(),
            network: Vec::new(),
            answers: Vec::new(),
            requests: 0,
            numbers: 0,
            deleted: 0,
            moved: 0,
            taken_back: BTreeSet::new(),
        }
    }

    fn arrive(&mut self, request: u64, delivery: &Delivery) -> Result<()> {
        let (control, log) = (self.control, &mut self.receivers[delivery.to_shard.0 as usize]);
        let is_here = |key: &String| control.shard_of(key) == Some(delivery.to_shard);
        if !control.is_deployed || !inbox::keys(delivery)?.iter().all(is_here) {
            return Ok(());
        }
        let wanted = |sent: &Sent| !control.is_deleted_since(delivery.origin, sent.known);
        let (new, mark) = inbox::delivered(self.rules, &log.state().rows, delivery, wanted)?;
        if mark.is_some() {
            let kept = inbox::keep(&log.state().rows, new, self.now)?;
            log.write(|state| state.rows.apply(kept.writes.into_iter().chain(mark)));
        }
        self.answers.push((request, delivery.to_shard, inbox::confirmed_after(self.rules, log.last())));
        Ok(())
    }

    fn is_answered(&self, request: u64) -> bool {
        let has_left =
            |shard: &ShardId, after: &Position| after.0 <= self.receivers[shard.0 as usize].committed;
        self.answers.iter().any(|(to, shard, after)| *to == request && has_left(shard, after))
    }

    /// An object carries out a message, or tries to. Says whether it had one.
    fn carry_out(&mut self, to: u64, run: Run) -> Result<bool> {
        let key = to.to_string();
        let Some(shard) = self.control.shard_of(&key) else { return Ok(false) };
        let log = &mut self.receivers[shard.0 as usize];
        let Some((number, message)) = inbox::next(self.rules, &log.state().rows, &key)? else {
            return Ok(false);
        };
        let changed = inbox::tried(&log.state().rows, (&key, number, &message), (run, None), self.now)?;
        let from = message.from.context(OWN_ROWS)?.1.parse()?;
        let ended =
            Some(Message { number: message.method.parse()?, from, to }).filter(|_| changed.waiting < 0);
        log.write(|state| {
            state.rows.apply(changed.writes);
            state.messages.extend(ended);
        });
        Ok(true)
    }

    /// The sender's shard gets another owner. A repair may give up what was committed, too.
    fn pass_on(&mut self, at_least: u64) {
        let before = self.sender.committed_state().messages.clone();
        self.sender.pass_on(self.random.range(at_least, self.sender.last().0));
        self.taken_back.extend(before.iter().filter(|sent| !self.sender.state().messages.contains(sent)));
        self.begin_to_serve();
    }

    fn happen(&mut self, is_operated: bool) -> Result<()> {
        let shard = self.random.range(0, 1) as usize;
        let pick = |random: &mut Random, among: usize| random.range(0, among as u64 - 1) as usize;
        match self.random.range(0, 199) {
            0..14 => self.send()?,
            14..110 if !self.pending.is_empty() => {
                let (at, is_late) = (pick(&mut self.random, self.pending.len()), self.random.permille(50));
                self.go_on(at, is_late)?;
            }
            110..130 if !self.network.is_empty() => {
                let (request, delivery) =
                    self.network.swap_remove(pick(&mut self.random, self.network.len()));
                self.arrive(request, &delivery)?;
                if self.random.permille(300) {
                    self.network.push((request, delivery));
                }
            }
            130..145 => {
                let run = *self.random.pick(&[Run::Done, Run::Done, Run::Failed, Run::Refused]);
                let to = pick(&mut self.random, KEYS) as u64;
                self.carry_out(to, run)?;
            }
            145..165 => drop(self.sender.commit()),
            165..182 => drop(self.receivers[shard].commit()),
            182..188 => {
                self.now += RETRY_MS;
                self.begin();
                self.release()?;
            }
            188 => self.pass_on(self.sender.committed),
            189 if !is_operated => self.pass_on(self.sender.first),
            190..192 => {
                let log = &mut self.receivers[shard];
                let until = self.random.range(log.committed, log.last().0);
                log.pass_on(until);
                self.answers.retain(|(_, of, after)| of.0 as usize != shard || after.0 <= until);
            }
            192.. if is_operated => self.operate(),
            _ => {}
        }
        Ok(())
    }

    /// Without further faults nothing is left after the pause of one retry.
    fn settle(&mut self) -> Result<()> {
        self.backup = None;
        if !self.control.is_deployed {
            self.deploy(true);
        }
        for _ in 0..3 {
            self.now += RETRY_MS;
            self.begin();
            let mut rounds = 0;
            while self.round()? {
                rounds += 1;
                ensure!(rounds < STEPS_MAX, "the owners never come to rest");
            }
        }
        Ok(())
    }

    /// All that can go on does. Says whether anything was under way.
    fn round(&mut self) -> Result<bool> {
        let mut has_gone_on = !self.pending.is_empty();
        for (request, delivery) in std::mem::take(&mut self.network) {
            self.arrive(request, &delivery)?;
        }
        for to in 0..KEYS as u64 {
            has_gone_on |= self.carry_out(to, Run::Done)?;
        }
        self.receivers.iter_mut().chain([&mut self.sender]).for_each(|log| while log.commit() {});
        (0..self.pending.len()).rev().try_for_each(|at| self.go_on(at, true))?;
        Ok(has_gone_on)
    }

    fn run(&mut self) -> Result<()> {
        let is_operated = self.random.permille(600);
        for step in 0..self.random.range(1, STEPS_MAX) {
            self.happen(is_operated).with_context(|| format!("step {step}"))?;
        }
        self.settle().context("after the last fault")?;
        let is_due =
            |sent: &Message| sent.number > self.deleted && self.control.shards[sent.to as usize].is_some();
        let due = self.sender.state().messages.iter().copied().filter(is_due).collect();
        let ended: Vec<Message> =
            self.receivers.iter().flat_map(|log| log.state().messages.clone()).collect();
        let wrong = shards::wrong(&ended, (&due, &self.taken_back), |message| message.number > self.moved);
        wrong.map_or(Ok(()), |words| Err(anyhow!(words)))
    }
}

/// Runs one seed.
///
/// # Errors
/// A message is lost, stands still, is carried out twice or out of order, or was never sent.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    World::new(rules, seed).run().map_err(|error| Violation(format!("{error:#}")))
}
