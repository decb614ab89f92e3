//! Which timers run next on one node. Messages that have arrived, and values that expire, go by timers, too.
//!
//! It follows from the rows, which stay on disk: for each workload on a shard, memory has the first row that
//! may have to run. A write only moves that cursor back, so the order in which writes are heard of does not
//! matter. A look moves it on.
//!
//! A key has one run at a time. Rows of a key that is busy are passed over, and looked at again when its run
//! has ended, with the row of the run itself. Keys and shards take turns, and so do workloads. In its turn a
//! timer goes by its row (rule 30), so a page that is out of date does no harm.

mod cursors;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_sharding::ids::ShardId;

use crate::looks::{Look, Page};
use crate::rows::after;
use crate::timers::{due_from, due_row};
use cursors::{Cursors, KeyRows, date_of};

/// The pause before what could not be read or run is tried again, in milliseconds.
pub const RETRY_MS: u64 = 1_000;
/// Keys of a place that wait for their next turn, at most. Further ones wait on disk, in the order of their dates.
const WAITING_KEYS_MAX: usize = 256;

/// A workload on a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The shard.
    pub shard: ShardId,
    /// The workload's name.
    pub workload: Arc<str>,
}

/// What has happened. Each command is answered by exactly one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed, or something was noted.
    Tick,
    /// A look has found this; an empty page where the place is another node's, or nobody's.
    Looked(Place, Look, Page),
    /// Nothing may run there at present, or its rows cannot be read.
    NotLooked(Place, Look),
    /// The run of this row is over, and the state says what becomes of its timer.
    Ran(Place, Bytes),
    /// It is over, and may have changed nothing.
    NotRun(Place, Bytes),
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Read a page.
    Look(Place, Look),
    /// Queue the timer of this row as a call of its key.
    Run(Place, Bytes),
}

/// Who waits for room among the runs of one workload.
#[derive(Debug, Default)]
struct Queue {
    running: usize,
    /// Shards, and keys on them.
    turns: VecDeque<(ShardId, Option<String>)>,
    /// Shards whose dates to come are looked through, while nobody else waits.
    early: BTreeSet<ShardId>,
}

/// The turns of one node.
#[derive(Debug)]
pub struct Turns {
    runs_max: usize,
    places: BTreeMap<Place, Cursors>,
    /// The places by when there is something to do.
    dates: BTreeSet<(u64, Place)>,
    queues: BTreeMap<Arc<str>, Queue>,
    /// The workload that was looked at last.
    last: Arc<str>,
    is_looking: bool,
}

impl Turns {
    /// Those of a node on which so many timers of a workload may run at once.
    pub fn new(runs_max: usize) -> Turns {
        Turns {
            runs_max: runs_max.max(1),
            places: BTreeMap::new(),
            dates: BTreeSet::new(),
            queues: BTreeMap::new(),
            last: Arc::from(""),
            is_looking: false,
        }
    }

    /// Notes that a timer was written with this date, or may have been.
    pub fn note(&mut self, place: &Place, due: u64) {
        self.change(place, |cursors| cursors.rewind(due_from(due)));
    }

    /// Has all timers of a place looked through: this node begins to serve it, or its time has gone back.
    pub fn open(&mut self, place: &Place, now: u64) {
        self.note(place, 0);
        self.look_early(place, due_from(now));
    }

    /// When the next [`Event::Tick`] is needed.
    pub fn next_date(&self) -> Option<u64> {
        self.dates.first().map(|(date, _)| *date)
    }

    /// Whether nothing at all is remembered.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && self.dates.is_empty() && self.queues.is_empty()
    }

    /// Takes an event, and adds what is to be done.
    pub fn step(&mut self, now: u64, event: Event, commands: &mut Vec<Command>) {
        self.is_looking &= !matches!(event, Event::Looked(..) | Event::NotLooked(..));
        match event {
            Event::Tick => {}
            Event::Looked(place, look, page) => self.looked(&place, look, page, commands),
            Event::NotLooked(place, look) => self.not_looked(now, &place, look),
            Event::Ran(place, row) => {
                self.change_key(&place, key_of(&row), |rows| rows.add(row.clone()));
                self.end_run(&place, key_of(&row));
            }
            Event::NotRun(place, row) => {
                self.retry(now, &place, row.clone()..=row.clone());
                self.end_run(&place, key_of(&row));
            }
        }
        self.queue_what_is_due(now);
        if !self.is_looking
            && let Some((place, look)) = self.next_look()
        {
            self.is_looking = true;
            commands.push(Command::Look(place, look));
        }
    }

    fn looked(&mut self, place: &Place, look: Look, page: Page, commands: &mut Vec<Command>) {
        let Page { firing, next, waiting } = page;
        if let Some(row) = waiting {
            self.change(place, |cursors| cursors.rewind(row));
        }
        if let Look::Key(key, round) = look {
            let first = firing.into_iter().next();
            if let Some(from) = first.as_deref().map(after).or(next) {
                self.change_key(place, &key, |rows| rows.put_back(from..=round.end().clone()));
            }
            return match first {
                Some(row) => self.run(place, row, commands),
                None => self.queue_key(place, &key),
            };
        }
        let left = firing.into_iter().find(|row| !self.take(place, row, commands));
        match (left.or(next), look) {
            (None, _) => {}
            (Some(from), Look::Early(_)) => self.look_early(place, from),
            (Some(from), _) => self.change(place, |cursors| cursors.rewind(from)),
        }
    }

    fn not_looked(&mut self, now: u64, place: &Place, look: Look) {
        match look {
            Look::Due(from) => self.retry(now, place, from.clone()..=from),
            Look::Early(from) => self.retry(now, place, from..=due_from(u64::MAX)),
            Look::Key(key, round) => {
                self.retry(now, place, round);
                self.queue_key(place, &key);
            }
        }
    }

    /// Runs a row, or leaves it to its key if that is busy. Says whether there was room for either.
    fn take(&mut self, place: &Place, row: &Bytes, commands: &mut Vec<Command>) -> bool {
        let keys = self.places.get_mut(place).map(|cursors| &mut cursors.keys);
        let known = keys.as_ref().map_or(0, |keys| keys.len());
        if let Some(rows) = keys.and_then(|keys| keys.get_mut(key_of(row))) {
            rows.add(row.clone());
            return true;
        }
        let has_room = self.queue(place).running < self.runs_max && known < self.runs_max + WAITING_KEYS_MAX;
        if has_room {
            self.change(place, |cursors| cursors.keys.insert(key_of(row).to_owned(), KeyRows::default()));
            self.run(place, row.clone(), commands);
        }
        has_room
    }

    fn run(&mut self, place: &Place, row: Bytes, commands: &mut Vec<Command>) {
        self.queue(place).running += 1;
        commands.push(Command::Run(place.clone(), row));
    }

    fn end_run(&mut self, place: &Place, key: &str) {
        self.queue(place).running -= 1;
        self.queue_key(place, key);
    }

    /// Has a key wait for its next turn, or forgets it if it has no rows left.
    fn queue_key(&mut self, place: &Place, key: &str) {
        if self.change_key(place, key, |rows| rows.is_empty()) == Some(false) {
            self.queue(place).turns.push_back((place.shard, Some(key.to_owned())));
        } else {
            self.change(place, |cursors| cursors.keys.remove(key));
        }
    }

    fn retry(&mut self, now: u64, place: &Place, rows: RangeInclusive<Bytes>) {
        self.change(place, |cursors| {
            cursors.retries_early |= date_of(rows.end()) > now;
            cursors.retry(now.saturating_add(RETRY_MS), rows.start().clone());
        });
    }

    fn look_early(&mut self, place: &Place, from: Bytes) {
        self.change(place, |cursors| cursors.early = cursors.early.take().into_iter().chain([from]).min());
        self.queue(place).early.insert(place.shard);
    }

    fn queue_what_is_due(&mut self, now: u64) {
        while let Some((_, place)) = self.dates.first().filter(|(date, _)| *date <= now).cloned() {
            match self.change(&place, |cursors| cursors.retry.take_if(|(at, _)| *at <= now)) {
                Some((_, row)) => {
                    let is_early = self.change(&place, |cursors| {
                        cursors.rewind(row);
                        std::mem::take(&mut cursors.retries_early)
                    });
                    if is_early {
                        self.look_early(&place, due_from(now));
                    }
                }
                None => {
                    self.change(&place, |cursors| cursors.is_queued = true);
                    self.queue(&place).turns.push_back((place.shard, None));
                }
            }
        }
    }

    /// The look of whoever is next, among the workloads that have room for a run.
    fn next_look(&mut self) -> Option<(Place, Look)> {
        let waits = |queue: &Queue| !queue.turns.is_empty() || !queue.early.is_empty();
        self.queues.retain(|_, queue| queue.running > 0 || waits(queue));
        let behind = self.queues.range::<str, _>((Excluded(&*self.last), Unbounded));
        let (workload, _) =
            behind.chain(&self.queues).find(|(_, queue)| queue.running < self.runs_max && waits(queue))?;
        self.last = Arc::clone(workload);
        let (workload, queue) = (Arc::clone(&self.last), self.queues.get_mut(&self.last)?);
        let Some((shard, key)) = queue.turns.pop_front() else {
            let place = Place { shard: queue.early.pop_first()?, workload };
            return self
                .change(&place, |cursors| cursors.early.take())
                .map(|from| (place, Look::Early(from)));
        };
        let place = Place { shard, workload };
        let look = match key {
            Some(key) => self.change_key(&place, &key, KeyRows::take)?.map(|round| Look::Key(key, round)),
            None => self.change(&place, |cursors| {
                cursors.is_queued = false;
                cursors.due.take().map(Look::Due)
            }),
        };
        Some((place, look?))
    }

    fn queue(&mut self, place: &Place) -> &mut Queue {
        self.queues.entry(Arc::clone(&place.workload)).or_default()
    }

    /// Changes what is remembered of a place, and keeps its date in order.
    fn change<T>(&mut self, place: &Place, change: impl FnOnce(&mut Cursors) -> T) -> T {
        let cursors = self.places.entry(place.clone()).or_default();
        let before = cursors.date();
        let changed = change(cursors);
        let date = cursors.date();
        if cursors.is_empty() {
            self.places.remove(place);
        }
        if date != before {
            if let Some(before) = before {
                self.dates.remove(&(before, place.clone()));
            }
            self.dates.extend(date.map(|date| (date, place.clone())));
        }
        changed
    }

    fn change_key<T>(
        &mut self,
        place: &Place,
        key: &str,
        change: impl FnOnce(&mut KeyRows) -> T,
    ) -> Option<T> {
        self.places.get_mut(place)?.keys.get_mut(key).map(change)
    }
}

fn key_of(row: &[u8]) -> &str {
    due_row(row).map_or("", |(_, name)| name.key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Rows;
    use crate::timers::{Timer, TimerName, with_index};

    /// Runs timers of these keys, which are due in this order, four at once. Says in which order they have
    /// run, how many looks that took, and how many keys were remembered at most.
    fn run_all(keys: impl Iterator<Item = String>) -> (Vec<String>, usize, usize) {
        let place = Place { shard: ShardId(0), workload: Arc::from("w") };
        let (mut rows, mut turns, now) = (Rows::default(), Turns::new(4), 1_000_000);
        let write = |rows: &mut Rows, name: TimerName<'_>, timer: Option<Timer>| {
            rows.apply(with_index(rows, vec![name.write(timer.as_ref()).unwrap()]).unwrap());
        };
        for (due, key) in (0..).zip(keys) {
            write(&mut rows, TimerName { key: &key, name: &format!("{due}") }, Some(Timer::of_host(due)));
        }
        turns.open(&place, now);
        let (mut ran, mut looks, mut keys_max) = (Vec::new(), 0, 0);
        let (mut event, mut commands) = (Event::Tick, Vec::new());
        loop {
            turns.step(now, event, &mut commands);
            keys_max = keys_max.max(turns.places.get(&place).map_or(0, |cursors| cursors.keys.len()));
            if commands.is_empty() {
                assert!(rows.0.is_empty() && turns.is_empty(), "{turns:?}");
                return (ran, looks, keys_max);
            }
            // A look takes less time than a run.
            let next = commands.iter().position(|command| matches!(command, Command::Look(..)));
            event = match commands.remove(next.unwrap_or(0)) {
                Command::Look(place, look) => {
                    looks += 1;
                    let page = look.read(&rows, now).unwrap();
                    Event::Looked(place, look, page)
                }
                Command::Run(place, row) => {
                    write(&mut rows, due_row(&row).unwrap().1, None);
                    ran.push(key_of(&row).to_owned());
                    Event::Ran(place, row)
                }
            };
        }
    }

    #[test]
    fn a_key_with_ten_thousand_timers_holds_up_no_other_and_is_not_read_through_for_each() {
        let keys = std::iter::repeat_n("busy", 10_000).chain(["other"]);
        let (ran, looks, _) = run_all(keys.map(str::to_owned));
        assert_eq!((ran.len(), ran[1].as_str()), (10_001, "other"));
        assert!(looks < 11_000, "{looks}");
    }

    #[test]
    fn memory_does_not_grow_with_the_timers_that_are_due() {
        let (ran, _, keys_max) = run_all((0..10_000).map(|number| (number % 2_000).to_string()));
        assert_eq!(ran.len(), 10_000);
        assert!(keys_max <= 4 + WAITING_KEYS_MAX, "{keys_max}");
    }
}
