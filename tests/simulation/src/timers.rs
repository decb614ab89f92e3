//! Simulates the timers and messages of one shard, using the production rows and [`TimerScheduler`].
//!
//! The owner changes and loses uncommitted writes. Scans, runs and write notifications are delayed, reordered
//! or fail. One clock is wrong, and all clocks jump. Each timer must fire exactly once and never early, and
//! all due timers must run after faults end.

use std::collections::VecDeque;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::messages::InboxMessage;
use shardloom_objects::timer_scheduler::{
    RETRY_MS, SchedulerCommand, SchedulerEvent, TimerScheduler, WorkloadShard,
};
use shardloom_objects::timers::{MESSAGES, Timer, TimerName, parse_due_row, with_timer_index};
use shardloom_objects::{Write, inbox};
use shardloom_sharding::cluster_time::median;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::timers::{RunOutcome, Schedule, order_writes};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;

const KEYS: [&str; 4] = ["a", "ab", "b", "c"];
/// The timer names of each key.
const NAMES: [&str; 3] = ["x", "y", "z"];
/// The maximum number of concurrent runs, which is less than the number of keys.
const RUNS_MAX: usize = 2;
/// The number of cluster members, each with its own clock.
const MEMBERS: usize = 3;
/// The maximum difference between a correct clock and the true time.
const SKEW_MS: u64 = 5;
/// The difference between the faulty clock and the true time.
const FAULTY_SKEW_MS: u64 = 3_600_000;
/// The maximum number of steps before faults end, and of steps that may follow from one tick afterwards.
const STEPS_MAX: u64 = 800;

/// An operation in progress on the owner.
enum TimerOperation {
    Command(SchedulerCommand),
    Event(SchedulerEvent),
    /// A notification that a timer was written with this due time.
    Written(u64),
}

struct TimerSimulation {
    rules: RuleSet,
    random: Random,
    location: WorkloadShard,
    /// The true time, and the offset of each member's clock from it.
    now: u64,
    clock_offsets: [i64; MEMBERS],
    owner: usize,
    /// The offset of the owner's cluster time from the true time.
    owner_offset: i64,
    /// The committed rows, followed by the rows after each uncommitted batch.
    log: VecDeque<MemoryState>,
    scheduler: TimerScheduler,
    pending: Vec<TimerOperation>,
    /// Keys with a run in flight.
    running: Vec<String>,
    /// The failure rate of scans and runs.
    failure_permille: u64,
}

impl TimerSimulation {
    fn new(rules: RuleSet, seed: u64) -> TimerSimulation {
        let mut random = Random::new(seed);
        let mut clock_offsets =
            [0; MEMBERS].map(|_: i64| random.range(0, 2 * SKEW_MS) as i64 - SKEW_MS as i64);
        clock_offsets[0] = *random.pick(&[0, FAULTY_SKEW_MS as i64, -(FAULTY_SKEW_MS as i64)]);
        TimerSimulation {
            rules,
            failure_permille: *random.pick(&[0, 50, 300]),
            random,
            location: WorkloadShard { shard: ShardId(0), workload: "w".into() },
            now: 2 * STEPS_MAX * FAULTY_SKEW_MS,
            clock_offsets,
            owner: 0,
            owner_offset: 0,
            log: VecDeque::from([MemoryState::default()]),
            scheduler: TimerScheduler::new(RUNS_MAX),
            pending: Vec::new(),
            running: Vec::new(),
        }
    }

    fn time(&self) -> u64 {
        self.now.saturating_add_signed(self.owner_offset)
    }

    fn rows(&self) -> &MemoryState {
        &self.log[self.log.len() - 1]
    }

    /// Updates the owner's cluster time from `clocks` clock readings, starting with its own.
    fn sync_clock(&mut self, clocks: usize, current: Option<u64>) -> Result<()> {
        let read_clock =
            |next| self.now.saturating_add_signed(self.clock_offsets[(self.owner + next) % MEMBERS]);
        let readings: Vec<u64> = (0..clocks).map(read_clock).collect();
        let time = median(self.rules, MEMBERS, &readings, current).context("a majority tells no time")?;
        self.owner_offset = time as i64 - self.now as i64;
        ensure!(
            self.owner_offset.unsigned_abs() <= SKEW_MS,
            "the owner's time is off by {} ms",
            self.owner_offset
        );
        Ok(())
    }

    /// Fails over to a new owner, which has a random prefix of the uncommitted batches.
    fn change_owner(&mut self) -> Result<()> {
        self.log.truncate(self.random.range(1, self.log.len() as u64) as usize);
        (self.scheduler, self.pending, self.running) =
            (TimerScheduler::new(RUNS_MAX), Vec::new(), Vec::new());
        self.owner = self.random.range(1, MEMBERS as u64) as usize % MEMBERS;
        self.sync_clock(MEMBERS, None)?;
        self.scheduler.open(&self.location, self.time());
        Ok(())
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<()> {
        let mut rows = self.rows().clone();
        let writes = with_timer_index(&rows, writes)?;
        let due_rows =
            writes.iter().filter(|write| write.value.is_some()).filter_map(|write| parse_due_row(&write.key));
        self.pending.extend(due_rows.map(|(due, _)| TimerOperation::Written(due)));
        rows.apply(writes);
        self.log.push_back(rows);
        Ok(())
    }

    fn new_timer(&mut self) -> Timer {
        let schedule = match self.random.range(0, 5) {
            0 => Schedule::repeated(self.time(), self.random.range(100, 2_000)),
            1 => Schedule::once(1),
            2 | 3 => Schedule::once(self.time()),
            _ => Schedule::once(self.time() + self.random.range(0, 2_000)),
        };
        Timer::new(schedule, String::new(), Bytes::new())
    }

    /// Runs a queued timer that has reached the front of its key's queue.
    fn fire(&mut self, name: TimerName<'_>) -> Result<()> {
        let (rules, time) = (self.rules, self.time());
        let Some(timer) = name.read(self.rows())?.filter(|timer| timer.fires(rules, name.name, time)) else {
            return Ok(());
        };
        let should_fail = self.random.permille(self.failure_permille);
        let run = if should_fail {
            *self.random.pick(&[RunOutcome::Failed, RunOutcome::Rejected])
        } else {
            RunOutcome::Done
        };
        if name.name == MESSAGES {
            let (number, message) =
                inbox::next(rules, self.rows(), name.key)?.context("a turn without a message")?;
            return self.write(
                inbox::record_attempt(self.rows(), name.key, number, &message, run, None, time)?.writes,
            );
        }
        if let Schedule { due: Some(due), every: None, tries: 0, .. } = timer.schedule {
            ensure!(due <= self.now + SKEW_MS, "{name:?} fires {} ms early", due - self.now);
        }
        let next = timer.after_run(run, None, time);
        let next_timer = (run == RunOutcome::Done && self.random.permille(300)).then(|| self.new_timer());
        let by_guest = next_timer.as_ref().map(|next_timer| name.write(Some(next_timer))).transpose()?;
        self.write(order_writes(rules, name.write(next.as_ref())?, by_guest))?;
        let stored_timer = name.read(self.rows())?;
        ensure!(next_timer.is_none() || stored_timer == next_timer, "{name:?} was set again, and is lost");
        let fires_again = stored_timer.is_some_and(|timer| timer.fires(RuleSet(None), name.name, time));
        ensure!(next_timer.is_some() || !fires_again, "{name:?} fires twice");
        Ok(())
    }

    fn step(&mut self, event: SchedulerEvent) -> Result<()> {
        let key_of =
            |row: &Bytes| parse_due_row(row).map(|(_, name)| name.key.to_owned()).unwrap_or_default();
        if let SchedulerEvent::RunDone(_, row) | SchedulerEvent::RunFailed(_, row) = &event {
            self.running.retain(|key| *key != key_of(row));
        }
        let mut commands = Vec::new();
        self.scheduler.step(self.time(), event, &mut commands);
        for command in commands {
            if let SchedulerCommand::Run(_, row) = &command {
                let has_capacity = self.running.len() < RUNS_MAX && !self.running.contains(&key_of(row));
                ensure!(has_capacity, "{row:?} runs beside {:?}", self.running);
                self.running.push(key_of(row));
            }
            self.pending.push(TimerOperation::Command(command));
        }
        Ok(())
    }

    /// Advances a random pending operation by one step. A tick is delivered only if the scheduler requested
    /// one.
    fn advance_operation(&mut self) -> Result<bool> {
        if self.scheduler.next_wakeup().is_some_and(|due_time| due_time <= self.time()) {
            self.step(SchedulerEvent::Tick)?;
        }
        let Some(last) = self.pending.len().checked_sub(1) else { return Ok(false) };
        let should_fail = self.random.permille(self.failure_permille);
        let event = match self.pending.swap_remove(self.random.range(0, last as u64) as usize) {
            TimerOperation::Written(due) => {
                self.scheduler.notify_write(&self.location, due);
                return Ok(true);
            }
            TimerOperation::Event(event) => return self.step(event).map(|()| true),
            TimerOperation::Command(SchedulerCommand::Scan(location, scan)) if should_fail => {
                SchedulerEvent::ScanFailed(location, scan)
            }
            TimerOperation::Command(SchedulerCommand::Scan(location, scan)) => {
                let page = scan.read(self.rows(), self.time())?;
                SchedulerEvent::ScanDone(location, scan, page)
            }
            TimerOperation::Command(SchedulerCommand::Run(location, row)) => {
                if !should_fail || self.random.permille(500) {
                    self.fire(parse_due_row(&row).context("a run of no timer")?.1)?;
                }
                if should_fail {
                    SchedulerEvent::RunFailed(location, row)
                } else {
                    SchedulerEvent::RunDone(location, row)
                }
            }
        };
        self.pending.push(TimerOperation::Event(event));
        Ok(true)
    }

    fn run_random_step(&mut self) -> Result<()> {
        let name = TimerName { key: self.random.pick::<&str>(&KEYS), name: self.random.pick::<&str>(&NAMES) };
        match self.random.range(0, 299) {
            0..24 => {
                let timer = self.random.permille(800).then(|| self.new_timer());
                self.write(vec![name.write(timer.as_ref())?])?;
            }
            24..36 => {
                let (method, headers, body) = (String::new(), Vec::new(), Bytes::new());
                let message = InboxMessage { from: None, method, headers, body, ticket: None, trouble: None };
                self.write(
                    inbox::enqueue(self.rows(), vec![(name.key.to_owned(), message)], self.time())?.writes,
                )?;
            }
            36..60 => self.now += self.random.range(1, 300),
            // Commit more batches.
            60..70 => drop(self.log.drain(..self.log.len() / 2)),
            70..73 => self.sync_clock(MEMBERS - 1, Some(self.time()))?,
            73 => self.now += *self.random.pick(&[2_000, FAULTY_SKEW_MS]),
            74 => {
                self.now -= *self.random.pick(&[2_000, FAULTY_SKEW_MS]);
                self.scheduler.open(&self.location, self.time());
            }
            75 => self.change_owner()?,
            _ => drop(self.advance_operation()?),
        }
        Ok(())
    }

    /// Runs without faults. No due timer may remain after one retry delay.
    fn settle(&mut self) -> Result<()> {
        self.failure_permille = 0;
        for _ in 0..2 {
            self.now += RETRY_MS;
            let mut steps = 0;
            while self.advance_operation()? {
                steps += 1;
                ensure!(steps < STEPS_MAX, "the owner never comes to rest");
            }
        }
        for (_, name) in self.rows().0.keys().filter_map(|row| parse_due_row(row)) {
            let timer = name.read(self.rows())?.context("a date without its timer")?;
            ensure!(!timer.fires(RuleSet(None), name.name, self.time()), "{name:?} is stalled: {timer:?}");
        }
        for key in KEYS {
            let is_scheduled = TimerName { key, name: MESSAGES }.read(self.rows())?.is_some();
            ensure!(
                is_scheduled == inbox::next(self.rules, self.rows(), key)?.is_some(),
                "messages for {key} have no turn"
            );
        }
        Ok(())
    }

    fn run(&mut self) -> Result<()> {
        self.change_owner()?;
        for step in 0..self.random.range(1, STEPS_MAX) {
            self.run_random_step().with_context(|| format!("step {step}"))?;
        }
        self.settle().context("after the last fault")
    }
}

/// Runs one seed. Fails if a timer fires twice or too early, is lost, or stalls.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    TimerSimulation::new(rules, seed).run().map_err(|error| Violation(format!("{error:#}")))
}
