//! The recorded results of the load on shared objects, and their checks.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::epoch_checker::EpochChecker;
use crate::history::{AppendList, Counter, History, Model, Operation, Register};

/// The results of one or more clients.
#[derive(Default)]
pub struct SharedReport {
    pub registers: History<Register>,
    pub lists: History<AppendList>,
    pub counters: History<Counter>,
    /// Descriptions of failed attempts through healthy nodes.
    pub failures: Vec<String>,
    /// Descriptions of replies that no correct object gives.
    pub violations: Vec<String>,
    /// The number of answered writes.
    pub writes: u64,
    /// The number of additions that were answered through the gateway.
    pub gateway_writes: u64,
    /// Replies that were replayed from an earlier attempt with the same idempotency key.
    pub replayed: u64,
    /// The longest duration of an operation through healthy nodes.
    pub slowest: Duration,
    /// The owner and epoch of every reply.
    pub epochs: EpochChecker,
}

/// Summary statistics of a [`SharedReport`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharedStats {
    /// Answered operations.
    pub operations: u64,
    /// Answered writes.
    pub writes: u64,
    pub gateway_writes: u64,
    /// Operations with an unknown outcome.
    pub pending: u64,
    pub keys: u64,
    /// The longest interval without an answer.
    pub longest_gap: Duration,
}

impl SharedReport {
    /// Adds another client's results.
    pub fn merge(&mut self, other: SharedReport) {
        self.registers.merge(other.registers);
        self.lists.merge(other.lists);
        self.counters.merge(other.counters);
        self.failures.extend(other.failures);
        self.violations.extend(other.violations);
        self.writes += other.writes;
        self.gateway_writes += other.gateway_writes;
        self.replayed += other.replayed;
        self.slowest = self.slowest.max(other.slowest);
        if let Err(error) = self.epochs.merge(other.epochs) {
            self.violations.push(format!("{error:#}"));
        }
    }

    /// Checks that every object's history is linearizable.
    pub fn verify_linearizable(&self) -> Result<()> {
        self.registers.verify().context("a register")?;
        self.lists.verify().context("a list")?;
        self.counters.verify().context("a counter")
    }

    /// Like [`SharedReport::verify_linearizable`], but no call may start after a node answered it with
    /// `executed: unknown`. Clusters guarantee this from format level 10.
    pub fn verify_strictly_linearizable(&self) -> Result<()> {
        self.registers.verify_strict().context("a register")?;
        self.lists.verify_strict().context("a list")?;
        self.counters.verify_strict().context("a counter")
    }

    /// Checks linearizability, that every reply is valid, and that none came from a stale epoch. Failed calls
    /// are allowed.
    pub fn verify_safety(&self) -> Result<()> {
        self.verify_linearizable()?;
        let wrong = self.violations.len();
        ensure!(wrong == 0, "{wrong} impossible replies, the first: {}", self.violations[0]);
        self.epochs.verify()
    }

    /// Like [`SharedReport::verify_safety`], but also checks that every call through a healthy node was
    /// answered.
    pub fn verify(&self) -> Result<()> {
        self.verify_safety()?;
        let failure_count = self.failures.len();
        ensure!(failure_count == 0, "{failure_count} calls failed, the first: {}", self.failures[0]);
        Ok(())
    }

    pub fn stats(&self) -> SharedStats {
        let mut times = AnswerTimes::default();
        times.add(&self.registers);
        times.add(&self.lists);
        times.add(&self.counters);
        SharedStats {
            operations: times.answered.len() as u64,
            writes: self.writes,
            gateway_writes: self.gateway_writes,
            pending: times.pending,
            keys: times.keys,
            longest_gap: times.longest_gap(),
        }
    }
}

#[derive(Default)]
struct AnswerTimes {
    answered: Vec<u64>,
    pending: u64,
    keys: u64,
}

impl AnswerTimes {
    fn add<M: Model>(&mut self, history: &History<M>) {
        self.keys += history.keys().count() as u64;
        let end = |operation: &Operation<M>| operation.end.as_ref().map(|(answered_at, _)| *answered_at);
        for end in history.operations().map(end) {
            match end {
                Some(answered_at) => self.answered.push(answered_at),
                None => self.pending += 1,
            }
        }
    }

    fn longest_gap(mut self) -> Duration {
        self.answered.sort_unstable();
        let gap = self.answered.windows(2).map(|pair| pair[1] - pair[0]).max();
        Duration::from_nanos(gap.unwrap_or_default())
    }
}
