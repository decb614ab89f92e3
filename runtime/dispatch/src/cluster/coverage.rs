//! Tracks which shards have answered a read that spans all shards.
//!
//! During a handover, neither the old nor the new owner answers for the shard. Such a read therefore repeats
//! its request, and combines the replies of all rounds: while a cluster rebalances, no single round may be
//! complete.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use shardloom_sharding::ids::{NodeId, ShardId};
use tokio::time::{Instant, sleep_until};

use super::ClusterClient;

/// The time for which a read waits for missing shards. It exceeds a usual handover, and is short enough for
/// an operator who inspects a cluster with unavailable shards.
const MISSING_SHARDS_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before the second round, which is about the duration of an idle shard's handover. It doubles
/// with each round.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(25);

/// Runs one round. Omits a node that becomes unreachable meanwhile, because other nodes take over its shards.
pub async fn query_live_nodes<F: Future>(
    cluster: &ClusterClient,
    query: impl Fn(NodeId) -> F,
) -> Vec<(NodeId, F::Output)> {
    let nodes = Vec::from_iter(cluster.view().live_nodes());
    let query = &query;
    let replies = join_all(nodes.into_iter().map(|node| async move {
        tokio::select! {
            biased;
            reply = query(node) => Some((node, reply)),
            () = cluster.wait_for(|view| !view.is_live(node)) => None,
        }
    }));
    replies.await.into_iter().flatten().collect()
}

#[derive(Debug)]
pub struct ShardCoverage {
    missing: BTreeSet<ShardId>,
    /// Set after the first round, which may itself have waited for a node to fail.
    deadline: Option<Instant>,
    retry_delay: Duration,
}

impl ShardCoverage {
    pub fn new(shards: Vec<ShardId>) -> ShardCoverage {
        ShardCoverage {
            missing: shards.into_iter().collect(),
            deadline: None,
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
        let deadline = *self.deadline.get_or_insert(now + MISSING_SHARDS_TIMEOUT);
        if self.missing.is_empty() || now >= deadline {
            return false;
        }
        sleep_until(deadline.min(now + self.retry_delay)).await;
        self.retry_delay *= 2;
        true
    }

    pub fn into_missing(self) -> Vec<ShardId> {
        self.missing.into_iter().collect()
    }
}
