//! One workload on one shard, without a node, for handler tests (`shardloom world`).
//!
//! Rows are changed by the same functions that a node uses, but the test controls the timing. The clock is
//! paused until the test asks for the next timer, and messages wait until it asks for the next message.

mod application;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_protocol::live::{FeedEntry, SocketId};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::timers::{RunOutcome, order_writes};

use crate::erasure::{self, Erasure};
use crate::expiry_index::{reschedule_sweep, with_expiry};
use crate::limits::WriteLimits;
use crate::memory::MemoryState;
use crate::messages::{InboxMessage, PENDING, SentMessage, StagedMessage, decode, parse_inbox_row};
use crate::object::{ObjectState, scope_writes};
use crate::outbox::staged_message;
use crate::rows::RowKind;
use crate::state::{StateError, StateView, Write};
use crate::sweep::Sweep;
use crate::timers::{
    EXPIRY_TIMER_NAME, MESSAGES, Timer, TimerName, due_until, parse_due_row, with_timer_index,
};
use crate::transaction::Transaction;
use crate::{feed, inbox, sockets, sql_pages};

/// The initial time in Unix milliseconds: the start of 2030.
const START_TIME_MS: u64 = 1_893_456_000_000;

/// A workload's rows and a simulated clock.
#[derive(Debug)]
pub struct TestHost {
    pub limits: WriteLimits,
    pub scope: StateScope,
    rows: Arc<MemoryState>,
    now: u64,
    /// Messages to other workloads, each with the number of messages sent to this workload before it.
    outgoing: Vec<(u64, PendingMessage)>,
    /// The number of messages sent to this workload.
    arrived: u64,
    /// Keys whose oldest message has failed since the last [`TestHost::retry_messages`].
    blocked_keys: BTreeSet<String>,
}

/// A running call. Dropping it discards its changes.
#[derive(Debug)]
pub struct TestCall {
    pub key: String,
    pub transaction: Transaction,
    trigger: CallTrigger,
}

#[derive(Debug)]
enum CallTrigger {
    Test,
    Timer(String, Timer),
    Message(u64, InboxMessage),
}

/// A message that was sent but not yet executed.
#[derive(Clone, Debug)]
pub struct PendingMessage {
    /// The receiving workload, or `None` for this one.
    pub workload: Option<String>,
    pub sent: SentMessage,
}

impl TestCall {
    /// Returns the method, body and sender, if a timer or message triggered the call.
    pub fn request(&self) -> Option<(&str, &Bytes, String)> {
        match &self.trigger {
            CallTrigger::Test => None,
            CallTrigger::Timer(name, timer) => {
                Some((&timer.method, &timer.body, TimerName { key: &self.key, name }.sender()))
            }
            CallTrigger::Message(_, message) => Some((&message.method, &message.body, message.sender()?)),
        }
    }
}

impl TestHost {
    pub fn new(scope: StateScope, limits: WriteLimits) -> TestHost {
        TestHost {
            scope,
            limits,
            rows: Arc::default(),
            now: START_TIME_MS,
            outgoing: Vec::new(),
            arrived: 0,
            blocked_keys: BTreeSet::new(),
        }
    }

    /// Returns the simulated time in Unix milliseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Starts a call made by the test itself.
    pub fn start_call(&mut self, key: &str) -> Result<TestCall, StateError> {
        self.call(key, CallTrigger::Test)
    }

    /// Returns whether the object still knows a socket with hooks, and so would be notified of its close.
    pub fn has_socket(&self, key: &str, socket: SocketId) -> Result<bool, StateError> {
        Ok(sockets::attachment(&*self.rows, key, socket)?.is_some())
    }

    /// Removes a socket with hooks, and returns its attachment.
    pub fn remove_socket(&mut self, key: &str, socket: SocketId) -> Result<Option<Bytes>, StateError> {
        let attachment = sockets::attachment(&*self.rows, key, socket)?;
        self.write(vec![Write { key: sockets::row(key, socket), value: None }])?;
        Ok(attachment)
    }

    /// Advances the clock to the next timer and starts its call. If none is due by `deadline`, advances to
    /// `deadline`.
    pub fn next_timer(&mut self, deadline: u64) -> Result<Option<TestCall>, StateError> {
        loop {
            let mut due = self.rows.0.range(due_until(deadline)).map(|(row, _)| row);
            let row = due.find(|row| parse_due_row(row).is_some_and(|(_, timer)| timer.name != MESSAGES));
            let row = row.cloned().unwrap_or_default();
            let Some((due, name)) = parse_due_row(&row) else {
                self.now = self.now.max(deadline);
                return Ok(None);
            };
            self.now = self.now.max(due);
            if name.name != EXPIRY_TIMER_NAME {
                let timer =
                    name.read(&*self.rows)?.ok_or_else(|| StateError::new("a due timer has no row"))?;
                return self.call(name.key, CallTrigger::Timer(name.name.to_owned(), timer)).map(Some);
            }
            self.sweep(name.key)?;
            self.write(vec![reschedule_sweep(&*self.rows, name.key)?])?;
        }
    }

    /// Makes failed messages eligible for a retry, without backoff.
    pub fn retry_messages(&mut self) {
        self.blocked_keys.clear();
    }

    /// Starts the call of the oldest message that is not blocked.
    pub fn next_message(&mut self) -> Result<Option<TestCall>, StateError> {
        let free = self.inbox().filter(|(key, ..)| !self.blocked_keys.contains(*key));
        let Some(key) = free.min_by_key(|(_, number, _)| *number).map(|(key, ..)| key.to_owned()) else {
            return Ok(None);
        };
        let next = inbox::next(AllRules, &*self.rows, &key)?;
        next.map(|(number, message)| self.call(&key, CallTrigger::Message(number, message))).transpose()
    }

    /// Finishes a call of the workload named `own`. If it succeeded, commits its changes and returns the
    /// entries that it published.
    pub fn finish_call(
        &mut self,
        TestCall { key, transaction, trigger }: TestCall,
        run: RunOutcome,
        own: &str,
    ) -> Result<Vec<FeedEntry>, StateError> {
        let mut writes = scope_writes(self.scope, &key, transaction.into_writes());
        writes.retain(|_| run == RunOutcome::Done);
        let sent_writes: Vec<Write> =
            writes.extract_if(.., |write| StagedMessage::from_row(&write.key).is_some()).collect();
        let published_events =
            writes.extract_if(.., |write| feed::is_staged(write)).next().and_then(|write| write.value);
        match trigger {
            CallTrigger::Test => {}
            CallTrigger::Timer(name, timer) => {
                let next = TimerName { key: &key, name: &name }
                    .write(timer.after_run(run, None, self.now).as_ref())?;
                writes = order_writes(AllRules, next, writes);
            }
            CallTrigger::Message(number, message) => {
                let update = inbox::record_attempt(&*self.rows, &key, number, &message, run, None, self.now)?;
                if update.pending_delta == 0 {
                    self.blocked_keys.insert(key.clone());
                }
                writes.extend(update.writes);
            }
        }
        if erasure::requested_key(&writes).is_some() {
            writes.extend(erasure::start_writes(&*self.rows, &key, self.now)?);
        }
        self.write(writes)?;
        let mut erasure = Erasure::new(&key);
        while let Some(step) = erasure.step(&*self.rows, self.now)? {
            self.write(step.writes)?;
        }
        self.deliver(own, &sent_writes)?;
        published_events.map_or(Ok(Vec::new()), |published_events| feed::decode_entries(&published_events))
    }

    /// Returns the unfinished messages, in the order in which they were sent.
    pub fn messages(&self) -> Result<Vec<PendingMessage>, StateError> {
        let mut all_messages = self.outgoing.clone();
        for (key, number, row) in self.inbox() {
            let InboxMessage { from, method, body, .. } = decode(row)?;
            let sent_message =
                SentMessage { from: from.unwrap_or_default().1, to: key.to_owned(), method, body, known: 0 };
            all_messages.push((number, PendingMessage { workload: None, sent: sent_message }));
        }
        all_messages.sort_by_key(|(number, _)| *number);
        Ok(all_messages.into_iter().map(|(_, pending)| pending).collect())
    }

    /// Returns the values that a call for `key` would see, with keys in the format of
    /// [`key_layout`](crate::key_layout).
    pub fn values(&mut self, key: &str) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let end = [RowKind::BucketValue as u8 + 1];
        let mut rows = self.view(key)?.scan(&[RowKind::Value as u8], Some(&end), usize::MAX, usize::MAX)?;
        let database = sql_pages::key_space().key(&[]);
        rows.retain(|(row, _)| !row.starts_with(&database));
        Ok(rows)
    }

    /// Returns the keys of the objects that have values, in order, as a node lists them.
    pub fn objects(&self) -> BTreeSet<&str> {
        self.rows.0.keys().filter_map(|row| crate::object::object_of(row)).collect()
    }

    /// Iterates over the key, number and row of each pending message.
    fn inbox(&self) -> impl Iterator<Item = (&str, u64, &Bytes)> {
        let rows = self.rows.0.range(Bytes::from_static(&[PENDING])..Bytes::from_static(&[PENDING + 1]));
        rows.filter_map(|(row, message)| parse_inbox_row(row).map(|(key, number)| (key, number, message)))
    }

    fn call(&mut self, key: &str, trigger: CallTrigger) -> Result<TestCall, StateError> {
        Ok(TestCall {
            key: key.to_owned(),
            transaction: Transaction::new(self.view(key)?, self.limits),
            trigger,
        })
    }

    fn view(&mut self, key: &str) -> Result<Arc<dyn StateView>, StateError> {
        self.sweep(key)?;
        Ok(match self.scope {
            StateScope::Shard => self.rows.clone(),
            StateScope::Object => Arc::new(ObjectState::new(self.rows.clone(), key)),
        })
    }

    fn sweep(&mut self, key: &str) -> Result<(), StateError> {
        let sweep = Sweep::new(self.scope, key, Sweep::BACKGROUND_VALUES_MAX);
        loop {
            let step = sweep.step(AllRules, &*self.rows, self.now)?;
            if step.is_empty() {
                return Ok(());
            }
            self.write(step.into_writes())?;
        }
    }

    /// Delivers a call's messages to this workload, and stores the others for the test to inspect.
    fn deliver(&mut self, own: &str, writes: &[Write]) -> Result<(), StateError> {
        let mut staged_messages: Vec<(StagedMessage<'_>, &Bytes)> =
            writes.iter().filter_map(staged_message).collect();
        staged_messages.sort_by_key(|(staged_messages, _)| staged_messages.number);
        for (StagedMessage { workload, .. }, row) in staged_messages {
            let sent_message: SentMessage = decode(row)?;
            if workload == own {
                self.arrived += 1;
                self.write(
                    inbox::enqueue(&*self.rows, vec![inbox::to_incoming(own, sent_message)], self.now)?
                        .writes,
                )?;
            } else {
                self.outgoing.push((
                    self.arrived,
                    PendingMessage { workload: Some(workload.to_owned()), sent: sent_message },
                ));
            }
        }
        Ok(())
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<(), StateError> {
        let batch = with_timer_index(&*self.rows, with_expiry(&*self.rows, writes)?)?;
        Arc::make_mut(&mut self.rows).apply(batch);
        Ok(())
    }
}
