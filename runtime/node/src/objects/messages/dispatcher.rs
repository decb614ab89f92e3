//! Drives [`channels`](shardloom_objects::channels): reports which shards this node serves and which
//! workloads are deployed, and runs the deliveries that it requests.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use shardloom::calls::follow_up::undelivered::DeliveryQueue;
use shardloom::cluster::workload_state::WorkloadState;
use shardloom::view::View;
use shardloom::view::owned_shards::OwnedShards;
use shardloom_control::Erasures;
use shardloom_host::{StateError, StateView};
use shardloom_objects::channels::{BlockReason, ChannelId, DeliveryProgress};
use shardloom_objects::messages::{DEAD_LETTER, RETAINED};
use shardloom_objects::outbox;
use shardloom_objects::timer_scheduler::WorkloadShard;
use shardloom_sharding::ids::ShardId;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::delivery::{deliver, is_backup_running, release};
use crate::server::NodeServer;

/// Delay before rechecking whether this node serves a shard that it owns.
const SERVING_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval for checking whether a backup has finished and for refreshing metrics.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);

struct MessageDispatcher<'a> {
    server: &'a Arc<NodeServer>,
    undelivered: &'a DeliveryQueue,
    /// A shard counts as opened once it has been scanned for messages.
    shards: OwnedShards,
    /// Whether a shard may still need to be scanned.
    needs_scan: bool,
    deployed: DeploymentSnapshot,
    /// The locations that may hold messages retained for a backup.
    retained: BTreeSet<WorkloadShard>,
    deliveries: JoinSet<(ChannelId, Result<DeliveryProgress, BlockReason>)>,
}

/// The parts of the control state that a channel may be waiting for.
#[derive(Default, PartialEq)]
struct DeploymentSnapshot {
    /// Each workload, with the index of the log entry that activated its version.
    workloads: BTreeMap<String, u64>,
    erasures: Arc<Erasures>,
    /// The last restore that has finished, or the last start or end of a reshard.
    restored: u64,
    is_restoring: bool,
}

/// Delivers messages until the server shuts down.
pub async fn run(server: &Arc<NodeServer>) {
    let deliveries = &*server.router.follow_up.deliveries;
    let mut dispatcher = MessageDispatcher {
        server,
        undelivered: deliveries,
        shards: OwnedShards::default(),
        needs_scan: true,
        deployed: DeploymentSnapshot::default(),
        retained: BTreeSet::new(),
        deliveries: JoinSet::new(),
    };
    let (mut view_changes, mut maintenance) = (server.cluster.changed(), interval(MAINTENANCE_INTERVAL));
    maintenance.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        if dispatcher.needs_scan {
            dispatcher.apply_view(&server.cluster.view()).await;
        }
        dispatcher.start_deliveries();
        let idle = dispatcher.idle_time();
        tokio::select! {
            Some(Ok((channel, outcome))) = dispatcher.deliveries.join_next() => dispatcher.finish_delivery(channel, outcome),
            () = deliveries.wait_for_channel() => {}
            seen = view_changes.changed() => match seen {
                Ok(()) => dispatcher.needs_scan = true,
                Err(_) => return,
            },
            _ = maintenance.tick() => dispatcher.run_maintenance().await,
            () = sleep(idle) => {}
        }
    }
}

impl MessageDispatcher<'_> {
    /// Returns the time until there is work to do.
    fn idle_time(&self) -> Duration {
        let next = self.undelivered.channels().next_wakeup().unwrap_or(u64::MAX);
        let longest = if self.needs_scan { SERVING_POLL_INTERVAL } else { MAINTENANCE_INTERVAL };
        Duration::from_millis(next.saturating_sub(self.undelivered.now())).min(longest)
    }

    /// Scans newly served shards for messages, and wakes channels whose destination may have become
    /// available.
    async fn apply_view(&mut self, view: &View) {
        let is_own = |shard: ShardId| view.map.owner(shard) == Some(view.this_node);
        if self.shards.update(&view.map, view.this_node) {
            self.undelivered.channels().retain(is_own);
            self.undelivered.dead_letters.retain(is_own);
        }
        let snapshot = DeploymentSnapshot {
            workloads: view
                .workloads
                .iter()
                .map(|(name, workload)| (name.clone(), workload.activation))
                .collect(),
            erasures: Arc::clone(&view.erasures),
            restored: view.restores.last_ended().max(view.last_reshard_step),
            is_restoring: view.restores.under_way.is_some(),
        };
        if snapshot.restored != self.deployed.restored
            || !snapshot.workloads.keys().eq(self.deployed.workloads.keys())
        {
            // A restore or a reshard adds messages that no call on this node has sent.
            self.shards.close_all();
        }
        if snapshot != self.deployed {
            self.deployed = snapshot;
            self.undelivered.channels().notify_deploy();
        }
        self.needs_scan = false;
        for shard in self.shards.unopened() {
            if self.scan_shard(shard).is_some() {
                self.shards.mark_opened(shard);
            } else {
                self.needs_scan = true;
            }
            // Each scan may hit the disk.
            tokio::task::yield_now().await;
        }
    }

    /// Scans a shard for messages. Returns `None` if this node does not serve the shard or cannot read it.
    fn scan_shard(&mut self, shard: ShardId) -> Option<()> {
        let state = self.server.cluster.state(shard, self.server.cluster.serving_epoch(shard)?)?;
        state.namespaces().into_iter().try_for_each(|workload| {
            let location = WorkloadShard { shard, workload: workload.into() };
            self.scan_workload(
                &WorkloadState::new(Arc::clone(&state), Arc::clone(&location.workload)),
                location,
            )
            .ok()
        })
    }

    fn scan_workload(&mut self, rows: &dyn StateView, location: WorkloadShard) -> Result<(), StateError> {
        for channel in outbox::list_channels(rows, &location)? {
            self.undelivered.channels().notify_write(channel);
        }
        let has_rows = |kind: u8| rows.scan(&[kind], Some(&[kind + 1]), 1, 0).map(|rows| !rows.is_empty());
        if has_rows(DEAD_LETTER)? {
            self.undelivered.dead_letters.insert(location.clone());
        }
        if has_rows(RETAINED)? {
            self.retained.insert(location);
        }
        Ok(())
    }

    fn start_deliveries(&mut self) {
        let (mut channels, now) = (self.undelivered.channels(), self.undelivered.now());
        while let Some(channel) = channels.start_next(now) {
            let server = Arc::clone(self.server);
            self.deliveries.spawn(async move {
                // The channel waits for the delivery's outcome, so report one even after a panic.
                let outcome = AssertUnwindSafe(deliver(&server, &channel)).catch_unwind().await;
                (
                    channel,
                    outcome
                        .unwrap_or_else(|_| Err(BlockReason::NotServed("the delivery task panicked".into()))),
                )
            });
        }
    }

    fn finish_delivery(&mut self, channel: ChannelId, outcome: Result<DeliveryProgress, BlockReason>) {
        match &outcome {
            Ok(DeliveryProgress::Retained) => drop(self.retained.insert(channel.from.clone())),
            Ok(DeliveryProgress::Delivered | DeliveryProgress::Empty) => {}
            Err(reason) => {
                tracing::debug!(way = ?channel, why = %reason, "message delivery failed")
            }
        }
        self.undelivered.channels().finish(self.undelivered.now(), channel, outcome);
    }

    async fn run_maintenance(&mut self) {
        let wait_reasons: Vec<_> =
            self.undelivered.channels().blocked().values().map(|hold| hold.reason.waits_for()).collect();
        self.server.metrics.observe_blocked_channels(&wait_reasons);
        if self.retained.is_empty() || is_backup_running(self.server) {
            return;
        }
        for location in std::mem::take(&mut self.retained) {
            if release(self.server, &location).await.is_err() {
                self.retained.insert(location);
            }
        }
    }
}
