//! One workload on one shard, without a node: what the tests of handlers run on (`shardloom world`).
//!
//! Rows change by the functions that a node uses. The test decides when: the clock stands still until it asks for the next
//! timer, and messages wait until it asks for the next of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_protocol::live::Entry;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::{Run, in_order};

use crate::bounds::WriteBounds;
use crate::erasure::{self, Erasure};
use crate::expiring::{next_alarm, with_expiry};
use crate::memory::Rows;
use crate::messages::{Arrived, Sent, Staged, WAITING, decode, of_row};
use crate::object::{ObjectState, placed};
use crate::outbox::staged;
use crate::rows::Kind;
use crate::state::{StateError, StateView, Write};
use crate::sweep::Sweep;
use crate::timers::{EXPIRING, MESSAGES, Timer, TimerName, due_row, due_until, with_index};
use crate::transaction::Transaction;
use crate::{feed, inbox};

/// What the clock shows at first, in milliseconds since 1970: the beginning of 2030.
const BEGIN: u64 = 1_893_456_000_000;

/// A workload's rows, and the time.
#[derive(Debug)]
pub struct World {
    /// What calls may write.
    pub bounds: WriteBounds,
    scope: StateScope,
    rows: Arc<Rows>,
    now: u64,
    /// Messages for other workloads, each with how many for this one were sent before it.
    away: Vec<(u64, Waiting)>,
    /// Messages that were sent to this workload.
    arrived: u64,
    /// Keys whose oldest message has failed since [`World::try_messages_again`].
    held: BTreeSet<String>,
}

/// A call under way. Dropped, it leaves nothing.
#[derive(Debug)]
pub struct Call {
    /// Its key.
    pub key: String,
    /// What it sees and changes.
    pub transaction: Transaction,
    cause: Cause,
}

#[derive(Debug)]
enum Cause {
    Test,
    Timer(String, Timer),
    Message(u64, Arrived),
}

/// A message that was sent, and is not carried out.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// The workload that it is for; none is this one.
    pub workload: Option<String>,
    /// Its keys, and what it calls.
    pub sent: Sent,
}

impl Call {
    /// Method, body and sender of the call of a timer or a message.
    pub fn request(&self) -> Option<(&str, &Bytes, String)> {
        match &self.cause {
            Cause::Test => None,
            Cause::Timer(name, timer) => {
                Some((&timer.method, &timer.body, TimerName { key: &self.key, name }.sender()))
            }
            Cause::Message(_, message) => Some((&message.method, &message.body, message.sender()?)),
        }
    }
}

impl World {
    /// One in which nothing has happened.
    pub fn new(scope: StateScope, bounds: WriteBounds) -> World {
        World {
            scope,
            bounds,
            rows: Arc::default(),
            now: BEGIN,
            away: Vec::new(),
            arrived: 0,
            held: BTreeSet::new(),
        }
    }

    /// What the clock shows, in milliseconds since 1970.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Begins a call of the test's own.
    pub fn begin(&mut self, key: &str) -> Result<Call, StateError> {
        self.call(key, Cause::Test)
    }

    /// Lets time pass up to the next timer, and begins its call. If none is due by then, it passes until that time.
    pub fn next_timer(&mut self, until: u64) -> Result<Option<Call>, StateError> {
        loop {
            let mut due = self.rows.0.range(due_until(until)).map(|(row, _)| row);
            let row = due.find(|row| due_row(row).is_some_and(|(_, timer)| timer.name != MESSAGES));
            let row = row.cloned().unwrap_or_default();
            let Some((due, name)) = due_row(&row) else {
                self.now = self.now.max(until);
                return Ok(None);
            };
            self.now = self.now.max(due);
            if name.name != EXPIRING {
                let timer =
                    name.read(&*self.rows)?.ok_or_else(|| StateError::new("a due timer has no row"))?;
                return self.call(name.key, Cause::Timer(name.name.to_owned(), timer)).map(Some);
            }
            self.sweep(name.key)?;
            self.write(vec![next_alarm(&*self.rows, name.key)?])?;
        }
    }

    /// Has messages that have failed be tried again, without their pause.
    pub fn try_messages_again(&mut self) {
        self.held.clear();
    }

    /// Begins the call of the oldest message that waits behind no other.
    pub fn next_message(&mut self) -> Result<Option<Call>, StateError> {
        let free = self.inbox().filter(|(key, ..)| !self.held.contains(*key));
        let Some(key) = free.min_by_key(|(_, number, _)| *number).map(|(key, ..)| key.to_owned()) else {
            return Ok(None);
        };
        let next = inbox::next(AllRules, &*self.rows, &key)?;
        next.map(|(number, message)| self.call(&key, Cause::Message(number, message))).transpose()
    }

    /// Ends a call of the workload of this name. If it is done, what it has changed is kept, and what it tells followers is returned.
    pub fn end(
        &mut self,
        Call { key, transaction, cause }: Call,
        run: Run,
        own: &str,
    ) -> Result<Vec<Entry>, StateError> {
        let mut writes = placed(self.scope, &key, transaction.into_writes());
        writes.retain(|_| run == Run::Done);
        let sent: Vec<Write> = writes.extract_if(.., |write| Staged::of_row(&write.key).is_some()).collect();
        let told = writes.extract_if(.., |write| feed::is_staged(write)).next().and_then(|write| write.value);
        match cause {
            Cause::Test => {}
            Cause::Timer(name, timer) => {
                let next =
                    TimerName { key: &key, name: &name }.write(timer.after(run, None, self.now).as_ref())?;
                writes = in_order(AllRules, next, writes);
            }
            Cause::Message(number, message) => {
                let tried = inbox::tried(&*self.rows, (&key, number, &message), (run, None), self.now)?;
                if tried.waiting == 0 {
                    self.held.insert(key.clone());
                }
                writes.extend(tried.writes);
            }
        }
        if erasure::asked_in(&writes).is_some() {
            writes.extend(erasure::begun(&*self.rows, &key, self.now)?);
        }
        self.write(writes)?;
        let mut erasure = Erasure::of(&key);
        while let Some(step) = erasure.step(&*self.rows, self.now)? {
            self.write(step.writes)?;
        }
        self.post(own, &sent)?;
        told.map_or(Ok(Vec::new()), |told| feed::entries_of(&told))
    }

    /// The messages that were sent and are not over, in the order in which they were sent.
    pub fn messages(&self) -> Result<Vec<Waiting>, StateError> {
        let mut all = self.away.clone();
        for (key, number, row) in self.inbox() {
            let Arrived { from, method, body, .. } = decode(row)?;
            let sent = Sent { from: from.unwrap_or_default().1, to: key.to_owned(), method, body, known: 0 };
            all.push((number, Waiting { workload: None, sent }));
        }
        all.sort_by_key(|(number, _)| *number);
        Ok(all.into_iter().map(|(_, waiting)| waiting).collect())
    }

    /// The values that a call for this key would see, by their keys as [`key_layout`](crate::key_layout) has them.
    pub fn values(&mut self, key: &str) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let end = [Kind::BucketValue as u8 + 1];
        self.view(key)?.scan(&[Kind::Value as u8], Some(&end), usize::MAX, usize::MAX)
    }

    /// Key, number and row of each message that waits here.
    fn inbox(&self) -> impl Iterator<Item = (&str, u64, &Bytes)> {
        let rows = self.rows.0.range(Bytes::from_static(&[WAITING])..Bytes::from_static(&[WAITING + 1]));
        rows.filter_map(|(row, message)| of_row(row).map(|(key, number)| (key, number, message)))
    }

    fn call(&mut self, key: &str, cause: Cause) -> Result<Call, StateError> {
        Ok(Call { key: key.to_owned(), transaction: Transaction::new(self.view(key)?, self.bounds), cause })
    }

    fn view(&mut self, key: &str) -> Result<Arc<dyn StateView>, StateError> {
        self.sweep(key)?;
        Ok(match self.scope {
            StateScope::Shard => self.rows.clone(),
            StateScope::Object => Arc::new(ObjectState::new(self.rows.clone(), key)),
        })
    }

    fn sweep(&mut self, key: &str) -> Result<(), StateError> {
        let sweep = Sweep::new(self.scope, key, Sweep::AT_LEISURE);
        loop {
            let step = sweep.step(AllRules, &*self.rows, self.now)?;
            if step.is_empty() {
                return Ok(());
            }
            self.write(step.into_writes())?;
        }
    }

    /// Has the messages of a call arrive, or keeps them for the test to see.
    fn post(&mut self, own: &str, writes: &[Write]) -> Result<(), StateError> {
        let mut staged: Vec<(Staged<'_>, &Bytes)> = writes.iter().filter_map(staged).collect();
        staged.sort_by_key(|(staged, _)| staged.number);
        for (Staged { workload, .. }, row) in staged {
            let sent: Sent = decode(row)?;
            if workload == own {
                self.arrived += 1;
                self.write(inbox::keep(&*self.rows, vec![inbox::arriving(own, sent)], self.now)?.writes)?;
            } else {
                self.away.push((self.arrived, Waiting { workload: Some(workload.to_owned()), sent }));
            }
        }
        Ok(())
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<(), StateError> {
        let batch = with_index(&*self.rows, with_expiry(&*self.rows, writes)?)?;
        Arc::make_mut(&mut self.rows).apply(batch);
        Ok(())
    }
}
