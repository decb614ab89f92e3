//! Tracks which shards have answered a read that spans all shards.
//!
//! During a handover, neither the old nor the new owner answers for the shard. Such a read therefore repeats
//! its request, and combines the replies of all rounds: while a cluster rebalances, no single round may be
//! complete.

use std::collections::BTreeSet;
use std::time::Duration;

use shardloom_sharding::ids::ShardId;
use tokio::time::{Instant, sleep_until};

use crate::view::View;

/// The time for which a read waits for missing shards. It exceeds a usual handover, and is short enough for
/// an operator who inspects a cluster with unavailable shards.
const MISSING_SHARDS_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before the second round, which is about the duration of an idle shard's handover. It doubles
/// with each round.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub struct ShardCoverage {
    missing: BTreeSet<ShardId>,
    deadline: Instant,
    retry_delay: Duration,
}

impl ShardCoverage {
    pub fn new(view: &View) -> ShardCoverage {
        ShardCoverage {
            missing: view.map.shards().collect(),
            deadline: Instant::now() + MISSING_SHARDS_TIMEOUT,
            retry_delay: FIRST_RETRY_DELAY,
        }
    }

    /// Records an answer for `shards`, and returns whether any of them was missing.
    pub fn add(&mut self, shards: &[ShardId]) -> bool {
        let missing_before = self.missing.len();
        for shard in shards {
            self.missing.remove(shard);
        }
        self.missing.len() < missing_before
    }

    /// Waits until the next round is due. Returns false if no shard is missing, or the timeout has passed.
    pub async fn wait_for_retry(&mut self) -> bool {
        let now = Instant::now();
        if self.missing.is_empty() || now >= self.deadline {
            return false;
        }
        sleep_until(self.deadline.min(now + self.retry_delay)).await;
        self.retry_delay *= 2;
        true
    }

    pub fn into_missing(self) -> Vec<ShardId> {
        self.missing.into_iter().collect()
    }
}
