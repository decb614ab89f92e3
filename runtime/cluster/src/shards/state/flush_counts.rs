//! Flush metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Flush statistics since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushStats {
    /// The number of rounds. Each is one commit to the database.
    pub rounds: u64,
    /// The number of shards flushed, summed over all rounds.
    pub shards: u64,
    /// The total duration of the rounds, in microseconds.
    pub micros: u64,
}

/// Flush counters that are cheap to read at any time.
#[derive(Debug, Default)]
pub(crate) struct FlushCounts {
    rounds: AtomicU64,
    shards: AtomicU64,
    micros: AtomicU64,
}

impl FlushCounts {
    /// Records one round.
    pub(crate) fn add(&self, shards: usize, elapsed: Duration) {
        self.rounds.fetch_add(1, Ordering::Relaxed);
        self.shards.fetch_add(shards as u64, Ordering::Relaxed);
        self.micros.fetch_add(elapsed.as_micros() as u64, Ordering::Relaxed);
    }

    pub(crate) fn stats(&self) -> FlushStats {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        FlushStats { rounds: load(&self.rounds), shards: load(&self.shards), micros: load(&self.micros) }
    }
}
