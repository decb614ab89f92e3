//! Collects the sizes of the shards' states while this node is the leader. The planner balances replicas by
//! them, and moves small shards in batches.

use std::time::Duration;

use shardloom::view::View;
use shardloom_sharding::ids::ShardId;
use tokio::time::{Instant, sleep, sleep_until};

use super::status::serving;
use super::weigh::state_sizes;
use crate::server::NodeServer;

/// Interval between collections. It limits how long a growing shard can still count as small.
const COLLECT_INTERVAL: Duration = Duration::from_secs(10);
/// Initial backoff while a new leader lacks sizes, and therefore balances no replicas. It doubles, because
/// every collection costs all nodes CPU time, and sizes are often missing because nodes are overloaded.
const RETRY_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Runs until the server shuts down.
pub async fn report_periodically(server: &NodeServer) {
    let mut backoff = RETRY_INTERVAL_MIN;
    loop {
        let view = server.cluster.view();
        let is_leader = view.leader == Some(view.this_node);
        if is_leader && !server.cluster.report_sizes(collect(server, &view).await).await {
            sleep(backoff).await;
            backoff = (2 * backoff).min(COLLECT_INTERVAL);
            continue;
        }
        backoff = RETRY_INTERVAL_MIN;
        let leadership = (view.leader, view.term);
        drop(view);
        let has_new_leader = |view: &View| (view.leader, view.term) != leadership;
        let deadline = Instant::now() + COLLECT_INTERVAL;
        let view = server.cluster.view_when(has_new_leader, deadline).await;
        if !has_new_leader(&view) {
            // The wait ends early if the cluster layer has stopped.
            sleep_until(deadline).await;
        }
    }
}

/// Returns the size of each shard that was served throughout the collection. An owner may report a size of 0
/// for a shard that it is still recovering or has begun to hand over.
async fn collect(server: &NodeServer, view: &View) -> Vec<Option<u64>> {
    let served_flags = serving::collect(server, view).await;
    let sizes = state_sizes(server, view).await;
    let later_view = server.cluster.view();
    let is_unchanged = |shard: ShardId| {
        later_view.map.epoch(shard) == view.map.epoch(shard) && !later_view.unsettled.contains_key(&shard)
    };
    let rows = view.map.shards().zip(served_flags).zip(sizes);
    rows.map(|((shard, is_served), size)| size.filter(|_| is_served && is_unchanged(shard))).collect()
}
