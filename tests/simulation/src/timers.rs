//! Timers and messages of one shard, on the product's own rows and [`Turns`]. The owner changes and loses what is
//! not committed; looks, runs and news of writes are late, overtake each other or fail; one clock is wrong, and all
//! of them step. Each timer must fire once in effect and never early, and when faults end all that is due must run.

use std::collections::VecDeque;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use shardloom_objects::memory::Rows;
use shardloom_objects::messages::Arrived;
use shardloom_objects::timers::{MESSAGES, Timer, TimerName, due_row, with_index};
use shardloom_objects::turns::{Command, Event, Place, RETRY_MS, Turns};
use shardloom_objects::{Write, inbox};
use shardloom_sharding::cluster_time::agreed;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::timers::{Run, Schedule, in_order};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;

const KEYS: [&str; 4] = ["a", "ab", "b", "c"];
/// The timers of each key.
const NAMES: [&str; 3] = ["x", "y", "z"];
/// Runs at once: fewer than there are keys.
const RUNS_MAX: usize = 2;
/// Members of the cluster, each with a clock.
const MEMBERS: usize = 3;
/// By how many milliseconds right clocks differ from the true time at most.
const SKEW_MS: u64 = 5;
/// By how many the wrong one does.
const WRONG_MS: u64 = 3_600_000;
/// Things that happen in a run before faults end, at most; and things that may follow from one tick after that.
const STEPS_MAX: u64 = 800;

/// What is under way on the owner.
enum Pending {
    Command(Command),
    Event(Event),
    /// News that a timer was written with this date.
    Written(u64),
}

struct World {
    rules: Without,
    random: Random,
    place: Place,
    /// What right clocks show, and what each member's shows more.
    now: u64,
    ahead: [i64; MEMBERS],
    owner: usize,
    /// By how much the owner's time is ahead.
    counted: i64,
    /// The state after each batch that may still be lost; the first one is committed.
    log: VecDeque<Rows>,
    turns: Turns,
    pending: Vec<Pending>,
    /// Keys whose runs are not answered yet.
    running: Vec<String>,
    /// Of a thousand looks and runs, how many fail.
    failing: u64,
}

impl World {
    fn new(rules: Without, seed: u64) -> World {
        let mut random = Random::new(seed);
        let mut ahead = [0; MEMBERS].map(|_: i64| random.range(0, 2 * SKEW_MS) as i64 - SKEW_MS as i64);
        ahead[0] = *random.pick(&[0, WRONG_MS as i64, -(WRONG_MS as i64)]);
        World {
            rules,
            failing: *random.pick(&[0, 50, 300]),
            random,
            place: Place { shard: ShardId(0), workload: "w".into() },
            now: 2 * STEPS_MAX * WRONG_MS,
            ahead,
            owner: 0,
            counted: 0,
            log: VecDeque::from([Rows::default()]),
            turns: Turns::new(RUNS_MAX),
            pending: Vec::new(),
            running: Vec::new(),
        }
    }

    fn time(&self) -> u64 {
        self.now.saturating_add_signed(self.counted)
    }

    fn rows(&self) -> &Rows {
        &self.log[self.log.len() - 1]
    }

    /// The owner hears so many clocks, its own first.
    fn ask(&mut self, clocks: usize, counted: Option<u64>) -> Result<()> {
        let shown = |next| self.now.saturating_add_signed(self.ahead[(self.owner + next) % MEMBERS]);
        let told: Vec<u64> = (0..clocks).map(shown).collect();
        let time = agreed(self.rules, MEMBERS, &told, counted).context("a majority tells no time")?;
        self.counted = time as i64 - self.now as i64;
        ensure!(self.counted.unsigned_abs() <= SKEW_MS, "the owner's time is off by {} ms", self.counted);
        Ok(())
    }

    /// Another node owns the shard, with as much as it has of what was not committed.
    fn pass_on(&mut self) -> Result<()> {
        self.log.truncate(self.random.range(1, self.log.len() as u64) as usize);
        (self.turns, self.pending, self.running) = (Turns::new(RUNS_MAX), Vec::new(), Vec::new());
        self.owner = self.random.range(1, MEMBERS as u64) as usize % MEMBERS;
        self.ask(MEMBERS, None)?;
        self.turns.open(&self.place, self.time());
        Ok(())
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<()> {
        let mut rows = self.rows().clone();
        let writes = with_index(&rows, writes)?;
        let dates =
            writes.iter().filter(|write| write.value.is_some()).filter_map(|write| due_row(&write.key));
        self.pending.extend(dates.map(|(due, _)| Pending::Written(due)));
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

    /// A queued timer has its key's turn.
    fn fire(&mut self, name: TimerName<'_>) -> Result<()> {
        let (rules, time) = (self.rules, self.time());
        let Some(timer) = name.read(self.rows())?.filter(|timer| timer.fires(rules, name.name, time)) else {
            return Ok(());
        };
        let fails = self.random.permille(self.failing);
        let run = if fails { *self.random.pick(&[Run::Failed, Run::Refused]) } else { Run::Done };
        if name.name == MESSAGES {
            let (number, message) =
                inbox::next(rules, self.rows(), name.key)?.context("a turn without a message")?;
            return self
                .write(inbox::tried(self.rows(), (name.key, number, &message), (run, None), time)?.writes);
        }
        if let Schedule { due: Some(due), every: None, tries: 0, .. } = timer.schedule {
            ensure!(due <= self.now + SKEW_MS, "{name:?} fires {} ms early", due - self.now);
        }
        let next = timer.after(run, None, time);
        let again = (run == Run::Done && self.random.permille(300)).then(|| self.new_timer());
        let by_guest = again.as_ref().map(|again| name.write(Some(again))).transpose()?;
        self.write(in_order(rules, name.write(next.as_ref())?, by_guest))?;
        let stands = name.read(self.rows())?;
        ensure!(again.is_none() || stands == again, "{name:?} was set again, and is lost");
        let fires_again = stands.is_some_and(|timer| timer.fires(Without(None), name.name, time));
        ensure!(again.is_some() || !fires_again, "{name:?} fires twice");
        Ok(())
    }

    fn step(&mut self, event: Event) -> Result<()> {
        let key_of = |row: &Bytes| due_row(row).map(|(_, name)| name.key.to_owned()).unwrap_or_default();
        if let Event::Ran(_, row) | Event::NotRun(_, row) = &event {
            self.running.retain(|key| *key != key_of(row));
        }
        let mut commands = Vec::new();
        self.turns.step(self.time(), event, &mut commands);
        for command in commands {
            if let Command::Run(_, row) = &command {
                let has_room = self.running.len() < RUNS_MAX && !self.running.contains(&key_of(row));
                ensure!(has_room, "{row:?} runs beside {:?}", self.running);
                self.running.push(key_of(row));
            }
            self.pending.push(Pending::Command(command));
        }
        Ok(())
    }

    /// Anything that is under way comes one step further. A tick comes only when it was asked for.
    fn go_on(&mut self) -> Result<bool> {
        if self.turns.next_date().is_some_and(|date| date <= self.time()) {
            self.step(Event::Tick)?;
        }
        let Some(last) = self.pending.len().checked_sub(1) else { return Ok(false) };
        let fails = self.random.permille(self.failing);
        let event = match self.pending.swap_remove(self.random.range(0, last as u64) as usize) {
            Pending::Written(due) => {
                self.turns.note(&self.place, due);
                return Ok(true);
            }
            Pending::Event(event) => return self.step(event).map(|()| true),
            Pending::Command(Command::Look(place, look)) if fails => Event::NotLooked(place, look),
            Pending::Command(Command::Look(place, look)) => {
                let page = look.read(self.rows(), self.time())?;
                Event::Looked(place, look, page)
            }
            Pending::Command(Command::Run(place, row)) => {
                if !fails || self.random.permille(500) {
                    self.fire(due_row(&row).context("a run of no timer")?.1)?;
                }
                if fails { Event::NotRun(place, row) } else { Event::Ran(place, row) }
            }
        };
        self.pending.push(Pending::Event(event));
        Ok(true)
    }

    fn happen(&mut self) -> Result<()> {
        let name = TimerName { key: self.random.pick::<&str>(&KEYS), name: self.random.pick::<&str>(&NAMES) };
        match self.random.range(0, 299) {
            0..24 => {
                let timer = self.random.permille(800).then(|| self.new_timer());
                self.write(vec![name.write(timer.as_ref())?])?;
            }
            24..36 => {
                let (method, headers, body) = (String::new(), Vec::new(), Bytes::new());
                let message = Arrived { from: None, method, headers, body, ticket: None, trouble: None };
                self.write(
                    inbox::keep(self.rows(), vec![(name.key.to_owned(), message)], self.time())?.writes,
                )?;
            }
            36..60 => self.now += self.random.range(1, 300),
            // More is committed.
            60..70 => drop(self.log.drain(..self.log.len() / 2)),
            70..73 => self.ask(MEMBERS - 1, Some(self.time()))?,
            73 => self.now += *self.random.pick(&[2_000, WRONG_MS]),
            74 => {
                self.now -= *self.random.pick(&[2_000, WRONG_MS]);
                self.turns.open(&self.place, self.time());
            }
            75 => self.pass_on()?,
            _ => drop(self.go_on()?),
        }
        Ok(())
    }

    /// Without further faults, nothing that fires is left after the pause of one retry.
    fn settle(&mut self) -> Result<()> {
        self.failing = 0;
        for _ in 0..2 {
            self.now += RETRY_MS;
            let mut steps = 0;
            while self.go_on()? {
                steps += 1;
                ensure!(steps < STEPS_MAX, "the owner never comes to rest");
            }
        }
        for (_, name) in self.rows().0.keys().filter_map(|row| due_row(row)) {
            let timer = name.read(self.rows())?.context("a date without its timer")?;
            ensure!(!timer.fires(Without(None), name.name, self.time()), "{name:?} stands still: {timer:?}");
        }
        for key in KEYS {
            let has_turn = TimerName { key, name: MESSAGES }.read(self.rows())?.is_some();
            ensure!(
                has_turn == inbox::next(self.rules, self.rows(), key)?.is_some(),
                "messages for {key} have no turn"
            );
        }
        Ok(())
    }

    fn run(&mut self) -> Result<()> {
        self.pass_on()?;
        for step in 0..self.random.range(1, STEPS_MAX) {
            self.happen().with_context(|| format!("step {step}"))?;
        }
        self.settle().context("after the last fault")
    }
}

/// Runs one seed.
///
/// # Errors
/// A timer has fired twice or too early, is lost, or stands still.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    World::new(rules, seed).run().map_err(|error| Violation(format!("{error:#}")))
}
