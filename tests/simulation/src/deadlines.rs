//! Calls to one register, over links and relays that delay attempts past their deadlines (rule 44).
//!
//! Clocks have different origins and rates, owners change and restart, and connections break. Writes commit
//! at once here. The cluster simulation covers replication.

use std::time::Duration;

use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::requests::RequestId;
use shardloom_sharding::requests::attempts::{Attempts, ClockReading, Fences, PeerClock, StartLimit};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;

const OWNERS: u64 = 2;
const TICK: Duration = Duration::from_millis(20);
const TICKS: u64 = 600;
/// Small enough to overflow.
const FENCES_MAX: usize = 8;

struct OwnerNode {
    incarnation: u64,
    origin: u64,
    /// Clock rate relative to the forwarding node, in permille.
    rate: u64,
    fences: Fences,
}

impl OwnerNode {
    fn start(random: &mut Random) -> OwnerNode {
        let (origin, rate) = (random.range(0, 20_000_000_000), random.range(981, 1_019));
        OwnerNode { incarnation: random.bits(), origin, rate, fences: Fences::new(FENCES_MAX) }
    }

    fn clock(&self, tick: u64) -> ClockReading {
        ClockReading {
            incarnation: self.incarnation,
            time: Time(self.origin + time(tick).0 * self.rate / 1_000),
        }
    }
}

/// The forwarding node's clock.
fn time(tick: u64) -> Time {
    Time(0) + TICK * tick as u32
}

/// A compare-and-set that stores the call's own index.
struct RegisterCall {
    expected: Option<usize>,
    deadline: u64,
    attempts: Attempts,
    /// Identifies the attempt that the forwarding node waits for.
    waiting: Option<u64>,
    /// Whether the forwarding node has failed locally, and only waits until it may answer.
    is_failing: bool,
    answer: Option<CallResult>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum CallResult {
    Written,
    RolledBack,
    Unknown,
}

#[derive(Clone, Copy)]
struct Attempt {
    call: usize,
    serial: u64,
    node: usize,
    limit: StartLimit,
    time_left: Duration,
}

enum AttemptEvent {
    Arrive(Attempt),
    Start(Attempt),
    /// Without an answer, the attempt did not run.
    Reply(Attempt, ClockReading, Option<CallResult>),
    ConnectionLost(Attempt),
}

struct DeadlineSimulation {
    rules: RuleSet,
    random: Random,
    tick: u64,
    nodes: Vec<OwnerNode>,
    clocks: Vec<PeerClock>,
    owner: usize,
    epoch: Epoch,
    calls: Vec<RegisterCall>,
    events: Vec<(u64, AttemptEvent)>,
    /// The calls that have written, in order.
    log: Vec<usize>,
}

/// Runs one seed and returns the number of writes.
///
/// Each execution is an atomic step of the register. So the history is linearizable if every execution lies
/// between its call's start and reply, and every reply matches the log. Fails if an attempt starts too late,
/// a call writes twice, or a reply is wrong.
pub fn run(rules: RuleSet, seed: u64) -> Result<usize, Violation> {
    let mut random = Random::new(seed);
    let nodes: Vec<OwnerNode> = (0..OWNERS).map(|_| OwnerNode::start(&mut random)).collect();
    let clocks = nodes.iter().map(|node| PeerClock::new(node.clock(0), time(0))).collect();
    let (calls, events, log) = (Vec::new(), Vec::new(), Vec::new());
    let mut sim = DeadlineSimulation {
        rules,
        random,
        tick: 0,
        nodes,
        clocks,
        owner: 0,
        epoch: Epoch(1),
        calls,
        events,
        log,
    };
    for tick in 0..TICKS {
        sim.tick = tick;
        sim.inject();
        (0..sim.calls.len()).for_each(|call| sim.route(call));
        while let Some(due) = sim.events.iter().position(|(due_tick, _)| *due_tick <= tick) {
            let (_, event) = sim.events.swap_remove(due);
            sim.handle(event)?;
        }
    }
    for (index, call) in sim.calls.iter().enumerate() {
        let writes = sim.log.iter().filter(|writer| **writer == index).count();
        if !matches!(
            (call.answer, writes),
            (Some(CallResult::Written), 1) | (Some(CallResult::RolledBack), 0)
        ) && !matches!((call.answer, writes), (None | Some(CallResult::Unknown), 0 | 1))
        {
            return Err(Violation(format!("call {index} wrote {writes} times: {:?}", call.answer)));
        }
    }
    Ok(sim.log.len())
}

impl DeadlineSimulation {
    fn inject(&mut self) {
        if self.random.permille(15) {
            self.epoch = Epoch(self.epoch.0 + 1);
            self.owner = self.random.range(0, OWNERS - 1) as usize;
            if self.random.permille(300) {
                self.nodes[self.owner] = OwnerNode::start(&mut self.random);
            }
        }
        if self.random.permille(100) {
            self.calls.push(RegisterCall {
                expected: self.log.iter().rev().nth(self.random.range(0, 1) as usize).copied(),
                deadline: self.tick + self.random.range(5, 150),
                attempts: Attempts::default(),
                waiting: None,
                is_failing: false,
                answer: None,
            });
        }
    }

    /// Schedules a message. A relay adds a second link, and either link may stall.
    fn send(&mut self, event: AttemptEvent) {
        let mut due_tick = self.tick;
        for _link in 0..self.random.range(1, 2) {
            due_tick +=
                if self.random.permille(150) { self.random.range(10, 200) } else { self.random.range(0, 1) };
        }
        self.events.push((due_tick, event));
    }

    fn route(&mut self, index: usize) {
        let call = &mut self.calls[index];
        if call.answer.is_some() {
            return;
        }
        if self.tick >= call.deadline || call.is_failing && call.attempts.may_answer(self.rules, self.epoch) {
            call.answer = Some(CallResult::Unknown);
        } else if call.waiting.is_none() && !call.is_failing {
            call.is_failing = self.random.permille(50);
            if call.is_failing {
                return;
            }
            let attempt = Attempt {
                call: index,
                serial: *call.waiting.insert(self.tick),
                node: self.owner,
                limit: call.attempts.limit(&self.clocks[self.owner], self.epoch, time(call.deadline)),
                time_left: time(call.deadline) - time(self.tick),
            };
            self.send(AttemptEvent::Arrive(attempt));
            if self.random.permille(400) {
                self.events
                    .push((self.tick + self.random.range(0, 20), AttemptEvent::ConnectionLost(attempt)));
            }
        }
    }

    fn handle(&mut self, event: AttemptEvent) -> Result<(), Violation> {
        match event {
            AttemptEvent::Arrive(attempt) => {
                let (node, retries) = (&mut self.nodes[attempt.node], attempt.limit.retries);
                let (id, now) = (RequestId(attempt.call as u128), node.clock(self.tick).time);
                if retries > 0 && node.fences.insert(id, retries, now, attempt.time_left).is_err() {
                    node.incarnation += 1;
                }
                self.events.push((self.tick + self.random.range(0, 5), AttemptEvent::Start(attempt)));
            }
            AttemptEvent::Start(attempt) => {
                let answer = self.start(attempt)?;
                self.send(AttemptEvent::Reply(attempt, self.nodes[attempt.node].clock(self.tick), answer));
            }
            AttemptEvent::Reply(attempt, reading, answer) => {
                let call = &mut self.calls[attempt.call];
                if call.waiting.take_if(|serial| *serial == attempt.serial).is_some() {
                    self.clocks[attempt.node].update(reading, time(self.tick));
                    call.attempts.replied(NodeId(attempt.node as u64));
                    call.answer = call.answer.or(answer);
                }
            }
            AttemptEvent::ConnectionLost(attempt) => {
                let call = &mut self.calls[attempt.call];
                if call.waiting.take_if(|serial| *serial == attempt.serial).is_some() {
                    call.attempts.no_reply(NodeId(attempt.node as u64), attempt.limit.epoch);
                    call.attempts.retry();
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, attempt: Attempt) -> Result<Option<CallResult>, Violation> {
        let (Attempt { call: index, limit, .. }, node) = (attempt, &self.nodes[attempt.node]);
        if attempt.node != self.owner
            || node.fences.blocks(self.rules, RequestId(index as u128), &limit)
            || !limit.allows(self.rules, node.clock(self.tick), self.epoch)
        {
            return Ok(None);
        }
        let call = &self.calls[index];
        if call.answer.is_some() {
            return Err(Violation(format!(
                "tick {}: call {index} starts after {:?}",
                self.tick, call.answer
            )));
        }
        // As in a node, only a retry is looked up in the log.
        if limit.retries > 0 && self.log.contains(&index) {
            return Ok(Some(CallResult::Written));
        }
        if call.expected != self.log.last().copied() {
            return Ok(Some(CallResult::RolledBack));
        }
        self.log.push(index);
        Ok(Some(CallResult::Written))
    }
}
