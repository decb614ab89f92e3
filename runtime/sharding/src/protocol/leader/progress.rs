//! The total progress of a join, drain or repair: all running and queued moves together.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::super::timing::Time;

/// Interval between samples of the bytes copied. Owners report their progress this often.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The rate is measured over this many samples, which evens out the reports.
const SAMPLES_MAX: usize = 20;
/// The totals start from zero after this long without a move. The gap between two plans is shorter.
const IDLE_MAX: Duration = Duration::from_secs(2);

/// The progress of all moves since the leader last had none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalProgress {
    /// Bytes that new replicas have received. An aborted move no longer counts.
    pub bytes_copied: u64,
    /// Bytes that running and queued moves still have to copy, estimated from the shards' sizes.
    pub bytes_left: u64,
    /// The number of running and queued moves.
    pub shards_left: u32,
    /// The recent rate of all copies together.
    pub bytes_per_second: u64,
}

impl TotalProgress {
    /// Estimates the remaining copy time. `None` while nothing is being copied.
    pub fn time_left(&self) -> Option<Duration> {
        (self.bytes_left > 0 && self.bytes_per_second > 0)
            .then(|| Duration::from_secs(self.bytes_left.div_ceil(self.bytes_per_second)))
    }
}

/// Accumulates the bytes of finished moves, and measures the copy rate.
#[derive(Clone, Debug, Default)]
pub(super) struct CopyMeter {
    finished_bytes: u64,
    /// The recent values of [`CopyMeter::bytes_copied`], oldest first.
    samples: VecDeque<(Time, u64)>,
    last_active: Option<Time>,
}

impl CopyMeter {
    pub(super) fn add_finished(&mut self, bytes: u64) {
        self.finished_bytes = self.finished_bytes.saturating_add(bytes);
    }

    /// Returns the total, given the bytes that the running moves have copied.
    pub(super) fn bytes_copied(&self, running_bytes: u64) -> u64 {
        self.finished_bytes.saturating_add(running_bytes)
    }

    /// Called on every tick with a running or queued move.
    pub(super) fn tick_active(&mut self, now: Time, running_bytes: u64) {
        self.last_active = Some(now);
        if self.samples.back().is_none_or(|(sampled_at, _)| now.since(*sampled_at) >= SAMPLE_INTERVAL) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((now, self.bytes_copied(running_bytes)));
        }
    }

    /// Called on every other tick.
    pub(super) fn tick_idle(&mut self, now: Time) {
        if self.last_active.is_none_or(|last_active| now.since(last_active) >= IDLE_MAX) {
            *self = CopyMeter::default();
        }
    }

    pub(super) fn bytes_per_second(&self) -> u64 {
        let (Some((start, first)), Some((end, last))) = (self.samples.front(), self.samples.back()) else {
            return 0;
        };
        let millis = u64::try_from(end.since(*start).as_millis()).unwrap_or(u64::MAX);
        last.saturating_sub(*first).saturating_mul(1_000).checked_div(millis).unwrap_or(0)
    }
}
