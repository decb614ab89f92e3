//! Measures the duration of elections, handovers and shard map changes, as seen in this node's view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use shardloom_cluster::leadership::inputs::MovesSummary;
use shardloom_sharding::ids::{NodeId, ShardId, Term};
use shardloom_sharding::protocol::leader::MoveCounters;
use shardloom_store::DiskSpace;
use tokio::time::Instant;

use super::metrics::{Metrics, MoveLabels, PoolLabels};
use crate::cluster::ClusterClient;
use crate::view::View;

/// Observes the view for as long as the node runs.
///
/// # Cancel safety
/// Every change that finished before the cancellation has been recorded.
pub async fn run(cluster: Arc<ClusterClient>, metrics: Arc<Metrics>) {
    let mut view_changes = cluster.changed();
    let mut observer = ClusterChangeObserver::default();
    loop {
        view_changes.borrow_and_update();
        observer.observe(&cluster, &metrics, Instant::now());
        if view_changes.changed().await.is_err() {
            return;
        }
    }
}

/// Interval between updates of the disk metrics, about as often as they are read.
const DISK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the disk metrics for as long as the node runs.
///
/// # Cancel safety
/// The metrics keep their last values.
pub async fn watch_disk(space: DiskSpace, metrics: Arc<Metrics>) {
    let mut tick = tokio::time::interval(DISK_POLL_INTERVAL);
    loop {
        tick.tick().await;
        let report = space.report();
        metrics.disk_free_bytes.set(i64::try_from(report.free_bytes).unwrap_or(i64::MAX));
        metrics.disk_full.set(i64::from(report.full));
    }
}

#[derive(Default)]
struct ClusterChangeObserver {
    leaderless_since: Option<Instant>,
    /// Unsettled shards, with the time when each became unsettled.
    unsettled: BTreeMap<ShardId, Instant>,
    /// Shards that are being handed over to this node, with the time when each handover started.
    incoming: BTreeMap<ShardId, Instant>,
    /// This node's move counters as leader at the last observation, and their term.
    last_counts: (Term, Arc<MoveCounters>),
}

impl ClusterChangeObserver {
    fn observe(&mut self, cluster: &ClusterClient, metrics: &Metrics, now: Instant) {
        let view = &cluster.view();
        match (view.leader, self.leaderless_since) {
            (None, None) => self.leaderless_since = Some(now),
            (Some(_), Some(since)) => {
                metrics.elections.observe(now.duration_since(since).as_secs_f64());
                self.leaderless_since = None;
            }
            _ => {}
        }
        let is_leader = view.leader == Some(view.this_node);
        observe_moves(view, metrics, is_leader);
        self.observe_move_counts(view, metrics);
        metrics.shards_unowned.set(count_unowned(view));
        for (name, pool) in view.pools.iter() {
            let unowned = pool.shard_count() - view.owned_count(pool);
            metrics
                .pool_shards_unowned
                .get_or_create(&PoolLabels { pool: name.to_owned() })
                .set(unowned.into());
        }
        for shard in view.unsettled.keys() {
            self.unsettled.entry(*shard).or_insert(now);
        }
        self.unsettled.retain(|shard, since| {
            let is_unsettled = view.unsettled.contains_key(shard);
            if is_leader && !is_unsettled {
                metrics.reshards.observe(now.duration_since(*since).as_secs_f64());
            }
            is_unsettled
        });
        self.observe_handovers(cluster, view, metrics, now);
    }

    fn observe_handovers(&mut self, cluster: &ClusterClient, view: &View, metrics: &Metrics, now: Instant) {
        for shard in view.incoming_shards.iter() {
            self.incoming.entry(*shard).or_insert(now);
        }
        self.incoming.retain(|shard, since| {
            if view.incoming_shards.contains(shard) {
                return true;
            }
            if view.map.owner(*shard) != Some(view.this_node) {
                return false;
            }
            let is_serving = cluster.serving_epoch(*shard).is_some();
            if is_serving {
                metrics.handovers.observe(now.duration_since(*since).as_secs_f64());
            }
            !is_serving
        });
    }

    fn observe_move_counts(&mut self, view: &View, metrics: &Metrics) {
        let (term, counters) = &view.move_counts;
        if self.last_counts.0 != *term {
            self.last_counts = (*term, Arc::default());
        }
        for (end, reason, count) in counters.counts() {
            let labels = MoveLabels { outcome: end.name(), reason };
            let previous_count = self.last_counts.1.get(end, reason);
            metrics.moves.finished.get_or_create(&labels).inc_by(count.saturating_sub(previous_count));
        }
        self.last_counts.1 = Arc::clone(counters);
    }
}

fn observe_moves(view: &View, metrics: &Metrics, is_leader: bool) {
    let empty = MovesSummary::default();
    let moves = if is_leader { &*view.moves } else { &empty };
    metrics.moves.in_flight.set(i64::from(moves.in_flight));
    metrics.moves.waiting.set(i64::from(moves.waiting));
    metrics.moves.bytes_remaining.set(i64::try_from(moves.bytes_to_go).unwrap_or(i64::MAX));
}

/// Counts the shards that no live node serves, as far as this node knows. These have no owner, have an
/// unreachable owner, or are being moved.
fn count_unowned(view: &View) -> i64 {
    let is_live = |node: NodeId| if node == view.this_node { view.lease_live } else { view.is_live(node) };
    let live_holders = view.map.holders().into_iter().filter(|holder| is_live(holder.replica.node));
    let with_live_owner: i64 = live_holders.map(|holder| i64::from(holder.owned)).sum();
    let moving = view.unsettled.keys().filter(|shard| view.map.owner(**shard).is_some_and(is_live)).count();
    i64::from(view.shard_count()) - with_live_owner + moving as i64
}
