//! Tracks the seals that a node has to report to the leader (rule 19). A report is resent until it is
//! acknowledged, and again to each new leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::ids::{Epoch, ShardId};

use super::super::messages::MESSAGE_SHARDS_MAX;
use super::super::record::WriteSeq;
use super::super::timing::{Time, Timing};

/// The seals to report to the leader.
#[derive(Clone, Debug, Default)]
pub(super) struct SealReports {
    /// Proposals that will be sealed once the given write is durable.
    pending: VecDeque<(WriteSeq, Epoch)>,
    /// Every shard changed by a proposal up to this one is durably sealed.
    through: Epoch,
    /// `through` has advanced, or there is a new leader.
    needs_report: bool,
    /// Shards whose tails must be reported.
    tails: BTreeSet<ShardId>,
    /// Unacknowledged reports, with their send times and the shards whose tails they contain.
    unacked: BTreeMap<u64, (Time, Vec<ShardId>)>,
    number: u64,
}

impl SealReports {
    /// Records that the seals of all proposals up to `proposal` are queued in write `seq` or earlier.
    pub(super) fn record_queued(&mut self, seq: WriteSeq, proposal: Epoch) {
        self.pending.push_back((seq, proposal));
    }

    /// Records that all writes up to `durable` are on disk.
    pub(super) fn handle_durable(&mut self, durable: WriteSeq) {
        while let Some((_, proposal)) = self.pending.pop_front_if(|(seq, _)| *seq <= durable) {
            self.needs_report |= proposal > self.through;
            self.through = self.through.max(proposal);
        }
    }

    /// Returns the proposal up to which every changed shard is durably sealed.
    pub(super) fn sealed_through(&self) -> Epoch {
        self.through
    }

    /// Schedules a report of the shard's tail, now that its newest seal is durable.
    pub(super) fn schedule(&mut self, shard: ShardId) {
        self.tails.insert(shard);
    }

    /// Schedules all reports again for a new leader. `pending` lists the shards whose tails may count.
    pub(super) fn leader_changed(&mut self, pending: impl Iterator<Item = ShardId>) {
        self.unacked.clear();
        self.tails.extend(pending);
        self.needs_report = true;
    }

    /// Records the leader's reply to a report.
    pub(super) fn handle_reply(&mut self, number: u64) {
        self.unacked.remove(&number);
    }

    /// Schedules a resend of the reports that were not acknowledged in time.
    pub(super) fn tick(&mut self, now: Time, timing: &Timing) {
        let stale = |(send_time, _): &(Time, Vec<ShardId>)| now.since(*send_time) >= timing.resend;
        for (_, (_, shards)) in self.unacked.extract_if(.., |_, message| stale(message)) {
            self.tails.extend(shards);
            self.needs_report = true;
        }
    }

    /// Returns the next report to send: its number, the proposal up to which all shards are sealed, and the
    /// shards whose tails it contains.
    pub(super) fn next_report(&mut self, now: Time) -> Option<(u64, Epoch, Vec<ShardId>)> {
        if self.tails.is_empty() && !self.needs_report {
            return None;
        }
        let mut shards = Vec::new();
        while shards.len() < MESSAGE_SHARDS_MAX
            && let Some(shard) = self.tails.pop_first()
        {
            shards.push(shard);
        }
        self.needs_report = false;
        self.number += 1;
        self.unacked.insert(self.number, (now, shards.clone()));
        Some((self.number, self.through, shards))
    }
}
