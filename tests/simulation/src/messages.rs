//! Simulates messages from the objects of one shard to those of two others, using the production rows,
//! [`DeliveryScheduler`], outbox and [`inbox`].
//!
//! Owners change and lose uncommitted writes. Deliveries are lost, delayed or duplicated. A repair discards
//! the end of the sender's log. The receiver is undeployed, is deleted or gets a new shard function, and the
//! cluster is restored from backups. Each message must be processed exactly once and in order, and none may
//! stall after faults end.

mod operator;
mod sender;
mod shards;

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_objects::channels::{DeliveryScheduler, RETRY_MS};
use shardloom_objects::inbox;
use shardloom_objects::messages::SentMessage;
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_sharding::timers::RunOutcome;

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use operator::{Backup, ControlState};
use sender::{DELIVERIES_MAX, SenderOperation};
use shards::{ShardState, StateLog, TrackedMessage};

/// The number of objects that receive messages.
const KEYS: usize = 3;
/// The maximum number of steps before faults end, and of rounds for the system to become idle afterwards.
const STEPS_MAX: u64 = 900;
/// The reason why every row can be decoded.
const OWN_ROWS: &str = "the simulation has written it";

struct MessageSimulation {
    rules: RuleSet,
    random: Random,
    now: u64,
    control: ControlState,
    backup: Option<Backup>,
    sender: StateLog,
    receivers: Vec<StateLog>,
    channels: DeliveryScheduler,
    pending: Vec<SenderOperation>,
    /// Requests in flight, with their numbers. Each may be delayed, duplicated or lost.
    network: Vec<(u64, Delivery)>,
    /// Replies to requests. Each is released once its shard's log is committed up to its position.
    replies: Vec<(u64, ShardId, Position)>,
    /// The numbers of the last request and of the last message.
    last_request: u64,
    last_message: u64,
    /// The last message sent before the receiver's state was deleted, and the last one before its shard
    /// function changed.
    last_before_delete: u64,
    last_before_move: u64,
    /// Messages that may or may not arrive, for example because a repair discarded the calls that sent them.
    optional: BTreeSet<TrackedMessage>,
}

impl MessageSimulation {
    fn new(rules: RuleSet, seed: u64) -> MessageSimulation {
        MessageSimulation {
            rules,
            random: Random::new(seed),
            now: 0,
            control: ControlState::new(),
            backup: None,
            sender: StateLog::new(ShardState::default()),
            receivers: vec![StateLog::new(ShardState::default()), StateLog::new(ShardState::default())],
            channels: DeliveryScheduler::new(DELIVERIES_MAX),
            pending: Vec::new(),
            network: Vec::new(),
            replies: Vec::new(),
            last_request: 0,
            last_message: 0,
            last_before_delete: 0,
            last_before_move: 0,
            optional: BTreeSet::new(),
        }
    }

    fn handle_delivery(&mut self, request: u64, delivery: &Delivery) -> Result<()> {
        let (control, log) = (self.control, &mut self.receivers[delivery.to_shard.0 as usize]);
        let is_here = |key: &String| control.shard_of(key) == Some(delivery.to_shard);
        if !control.is_deployed || !inbox::destination_keys(delivery)?.iter().all(is_here) {
            return Ok(());
        }
        let is_wanted = |message: &SentMessage| !control.is_deleted_since(delivery.origin, message.known);
        let (new_messages, mark) =
            inbox::accept_delivery(self.rules, &log.state().rows, delivery, is_wanted)?;
        if mark.is_some() {
            let enqueue_changes = inbox::enqueue(&log.state().rows, new_messages, self.now)?;
            log.write(|state| state.rows.apply(enqueue_changes.writes.into_iter().chain(mark)));
        }
        self.replies.push((request, delivery.to_shard, inbox::confirmation_gate(self.rules, log.last())));
        Ok(())
    }

    fn is_answered(&self, request: u64) -> bool {
        let is_released =
            |shard: &ShardId, position: &Position| position.0 <= self.receivers[shard.0 as usize].committed;
        self.replies.iter().any(|(to, shard, position)| *to == request && is_released(shard, position))
    }

    /// Attempts to process an object's next message. Returns whether there was one.
    fn process_message(&mut self, to: u64, run: RunOutcome) -> Result<bool> {
        let key = to.to_string();
        let Some(shard) = self.control.shard_of(&key) else { return Ok(false) };
        let log = &mut self.receivers[shard.0 as usize];
        let Some((number, message)) = inbox::next(self.rules, &log.state().rows, &key)? else {
            return Ok(false);
        };
        let changes = inbox::record_attempt(&log.state().rows, &key, number, &message, run, None, self.now)?;
        let from = message.from.context(OWN_ROWS)?.1.parse()?;
        let finished_message = (changes.pending_delta < 0).then_some(TrackedMessage {
            number: message.method.parse()?,
            from,
            to,
        });
        log.write(|state| {
            state.rows.apply(changes.writes);
            state.messages.extend(finished_message);
        });
        Ok(true)
    }

    /// Fails the sender's shard over to a new owner. A repair may also discard committed entries.
    fn fail_over(&mut self, at_least: u64) {
        let messages_before = self.sender.committed_state().messages.clone();
        self.sender.fail_over(self.random.range(at_least, self.sender.last().0));
        self.optional
            .extend(messages_before.iter().filter(|message| !self.sender.state().messages.contains(message)));
        self.take_ownership();
    }

    fn random_step(&mut self, has_operator: bool) -> Result<()> {
        let shard = self.random.range(0, 1) as usize;
        let pick = |random: &mut Random, among: usize| random.range(0, among as u64 - 1) as usize;
        match self.random.range(0, 199) {
            0..14 => self.send()?,
            14..110 if !self.pending.is_empty() => {
                let (index, is_late) = (pick(&mut self.random, self.pending.len()), self.random.permille(50));
                self.advance(index, is_late)?;
            }
            110..130 if !self.network.is_empty() => {
                let (request, delivery) =
                    self.network.swap_remove(pick(&mut self.random, self.network.len()));
                self.handle_delivery(request, &delivery)?;
                if self.random.permille(300) {
                    self.network.push((request, delivery));
                }
            }
            130..145 => {
                let run = *self.random.pick(&[
                    RunOutcome::Done,
                    RunOutcome::Done,
                    RunOutcome::Failed,
                    RunOutcome::Rejected,
                ]);
                let to = pick(&mut self.random, KEYS) as u64;
                self.process_message(to, run)?;
            }
            145..165 => drop(self.sender.commit()),
            165..182 => drop(self.receivers[shard].commit()),
            182..188 => {
                self.now += RETRY_MS;
                self.start_deliveries();
                self.release()?;
            }
            188 => self.fail_over(self.sender.committed),
            189 if !has_operator => self.fail_over(self.sender.first),
            190..192 => {
                let log = &mut self.receivers[shard];
                let last_kept = self.random.range(log.committed, log.last().0);
                log.fail_over(last_kept);
                self.replies.retain(|(_, reply_shard, after)| {
                    reply_shard.0 as usize != shard || after.0 <= last_kept
                });
            }
            192.. if has_operator => self.run_operator_action(),
            _ => {}
        }
        Ok(())
    }

    /// Runs without faults. No work may remain after one retry delay.
    fn settle(&mut self) -> Result<()> {
        self.backup = None;
        if !self.control.is_deployed {
            self.deploy(true);
        }
        for _ in 0..3 {
            self.now += RETRY_MS;
            self.start_deliveries();
            let mut rounds = 0;
            while self.round()? {
                rounds += 1;
                ensure!(rounds < STEPS_MAX, "the owners never come to rest");
            }
        }
        Ok(())
    }

    /// Advances everything that can make progress. Returns whether any work was pending.
    fn round(&mut self) -> Result<bool> {
        let mut made_progress = !self.pending.is_empty();
        for (request, delivery) in std::mem::take(&mut self.network) {
            self.handle_delivery(request, &delivery)?;
        }
        for to in 0..KEYS as u64 {
            made_progress |= self.process_message(to, RunOutcome::Done)?;
        }
        self.receivers.iter_mut().chain([&mut self.sender]).for_each(|log| while log.commit() {});
        (0..self.pending.len()).rev().try_for_each(|index| self.advance(index, true))?;
        Ok(made_progress)
    }

    fn run(&mut self) -> Result<()> {
        let has_operator = self.random.permille(600);
        for step in 0..self.random.range(1, STEPS_MAX) {
            self.random_step(has_operator).with_context(|| format!("step {step}"))?;
        }
        self.settle().context("after the last fault")?;
        let is_required = |tracked_message: &TrackedMessage| {
            tracked_message.number > self.last_before_delete
                && self.control.shards[tracked_message.to as usize].is_some()
        };
        let required_messages = self.sender.state().messages.iter().copied().filter(is_required).collect();
        let finished_messages: Vec<TrackedMessage> =
            self.receivers.iter().flat_map(|log| log.state().messages.clone()).collect();
        let violation =
            shards::find_violation(&finished_messages, &required_messages, &self.optional, |message| {
                message.number > self.last_before_move
            });
        violation.map_or(Ok(()), |description| Err(anyhow!(description)))
    }
}

/// Runs one seed. Fails if a message is lost, stalls, is processed twice or out of order, or was never sent.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    MessageSimulation::new(rules, seed).run().map_err(|error| Violation(format!("{error:#}")))
}
