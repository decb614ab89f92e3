//! The recorded results of calls over delayed links, and their checks. Times count from the start of the run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;

use crate::history::register::RegisterAnswer;
use crate::history::{History, Register};

/// How far a recorded start may lie outside its allowed interval. The node starts the timeout only when it
/// has read the request, and the guest reads the clock only after the owner's check. A busy machine can delay
/// both. The register history has no tolerance.
pub const START_TOLERANCE: Duration = Duration::from_secs(1);

/// The result of a write, as seen by its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The call succeeded.
    Acknowledged,
    /// The answer was `executed: no` or `executed: rolled-back`.
    Rejected,
    /// The answer was `executed: unknown`.
    Unknown,
    /// No node answered.
    NoReply,
}

/// A call that writes a unique value.
#[derive(Clone, Copy, Debug)]
pub struct ProbeWrite {
    /// The unique value.
    pub id: u64,
    /// Whether the guest stores the call's start time along with the value.
    pub stores_start: bool,
    /// When the client sent the request.
    pub sent: Duration,
    /// The request's timeout.
    pub timeout: Duration,
    /// When the client got the answer, or stopped waiting.
    pub ended: Duration,
    pub outcome: WriteOutcome,
}

impl ProbeWrite {
    fn deadline(&self) -> Duration {
        self.sent + self.timeout
    }
}

/// An interval during which the packets from the forwarding node to the owner were held.
#[derive(Clone, Copy, Debug)]
pub struct PacketHold {
    /// When the hold began.
    pub from: Duration,
    /// When its delivery began.
    pub until: Duration,
    /// The number of packets delivered.
    pub packets: usize,
}

/// The results of one run.
#[derive(Debug, Default)]
pub struct Evidence {
    /// All writes of unique values.
    pub writes: Vec<ProbeWrite>,
    /// The stored start times by write id, read after all packets were delivered.
    pub starts: BTreeMap<u64, Duration>,
    /// All operations on registers.
    pub registers: History<Register>,
    /// The holds of requests.
    pub holds: Vec<PacketHold>,
}

impl Evidence {
    /// Checks the guarantees of rule 44, and that the fault tested them.
    ///
    /// Fails if a rejected write took effect, a call started late, an acknowledged write is missing, a
    /// register is not linearizable, or no call was delayed past its deadline.
    pub fn verify(&self) -> Result<()> {
        let checks = [
            self.check_effects(),
            self.writes
                .iter()
                .filter(|write| write.stores_start)
                .try_for_each(|write| self.check_start(write)),
            self.registers.verify_strict().context("a register is not linearizable"),
        ];
        let violations: Vec<String> =
            checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
        ensure!(violations.is_empty(), "{}", violations.join("\n"));
        let summary = self.summary();
        ensure!(summary.delayed > 0, "the fault delayed no call past its deadline: {summary}");
        ensure!(summary.starts > 0, "no call stored its start time: {summary}");
        Ok(())
    }

    fn check_effects(&self) -> Result<()> {
        let writes: BTreeMap<u64, &ProbeWrite> = self.writes.iter().map(|write| (write.id, write)).collect();
        for id in self.starts.keys().copied().chain(self.values_read()) {
            let write = writes.get(&id).with_context(|| format!("no client wrote the value {id}"))?;
            ensure!(
                write.outcome != WriteOutcome::Rejected,
                "a call took effect despite `executed: no` or `rolled-back`: {write:?}"
            );
        }
        Ok(())
    }

    fn check_start(&self, write: &ProbeWrite) -> Result<()> {
        let Some(&start) = self.starts.get(&write.id) else {
            ensure!(
                write.outcome != WriteOutcome::Acknowledged,
                "an acknowledged write is missing: {write:?}"
            );
            return Ok(());
        };
        if start > write.deadline() + START_TOLERANCE {
            bail!("a call started {:.3?} after its deadline: {write:?}", start - write.deadline());
        }
        if write.outcome != WriteOutcome::NoReply && start > write.ended + START_TOLERANCE {
            bail!("a call started {:.3?} after its answer: {write:?}", start - write.ended);
        }
        // A cluster clock that runs behind would hide late starts.
        ensure!(
            start + START_TOLERANCE >= write.sent,
            "start time {start:?} precedes its request: {write:?}"
        );
        Ok(())
    }

    fn values_read(&self) -> impl Iterator<Item = u64> {
        self.registers.operations().filter_map(|operation| match operation.end {
            Some((_, RegisterAnswer::Value(value))) => value,
            _ => None,
        })
    }

    /// Whether the write was forwarded into a hold that lasted long enough for a late start to be detected.
    fn was_delayed(&self, write: &ProbeWrite) -> bool {
        let covers =
            |hold: &PacketHold| hold.from <= write.sent && write.deadline() + START_TOLERANCE < hold.until;
        write.stores_start
            && write.outcome == WriteOutcome::Unknown
            && !self.starts.contains_key(&write.id)
            && self.holds.iter().any(|hold| hold.packets > 0 && covers(hold))
    }

    /// Whether the write succeeded during a hold, which takes a path through a third node.
    fn was_rerouted(&self, write: &ProbeWrite) -> bool {
        let covers = |hold: &PacketHold| hold.from <= write.sent && write.ended < hold.until;
        write.stores_start && write.outcome == WriteOutcome::Acknowledged && self.holds.iter().any(covers)
    }

    /// Counts the results.
    pub fn summary(&self) -> DelaySummary {
        let count =
            |test: &dyn Fn(&ProbeWrite) -> bool| self.writes.iter().filter(|write| test(write)).count();
        DelaySummary {
            writes: self.writes.len(),
            delayed: count(&|write| self.was_delayed(write)),
            rerouted: count(&|write| self.was_rerouted(write)),
            rejected: count(&|write| write.outcome == WriteOutcome::Rejected),
            starts: self.starts.len(),
            unknown_committed: count(&|write| {
                write.outcome == WriteOutcome::Unknown && self.starts.contains_key(&write.id)
            }),
            packets: self.holds.iter().map(|hold| hold.packets).sum(),
        }
    }
}

/// Counts for one or more runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DelaySummary {
    /// Writes of unique values.
    pub writes: usize,
    /// Writes that were held past their deadline and never took effect.
    pub delayed: usize,
    /// Writes that succeeded through a third node during a hold.
    pub rerouted: usize,
    /// Writes answered with `executed: no` or `rolled-back`.
    pub rejected: usize,
    /// Stored start times.
    pub starts: usize,
    /// Writes that stored a start time although their answer was `executed: unknown`.
    pub unknown_committed: usize,
    /// Packets held on the way to the owner.
    pub packets: usize,
}

impl DelaySummary {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: DelaySummary) {
        self.writes += other.writes;
        self.delayed += other.delayed;
        self.rerouted += other.rerouted;
        self.rejected += other.rejected;
        self.starts += other.starts;
        self.unknown_committed += other.unknown_committed;
        self.packets += other.packets;
    }
}

impl fmt::Display for DelaySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DelaySummary { writes, delayed, rerouted, rejected, starts, unknown_committed, packets } = self;
        write!(
            f,
            "{writes} probe writes: {delayed} delayed past their deadline, {rerouted} rerouted, \
             {rejected} rejected, {unknown_committed} unknown but committed; {starts} start times; \
             {packets} packets held"
        )
    }
}
