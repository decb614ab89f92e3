//! The node's background tasks:
//!
//! - tracking the view, preloading deployed components and reporting those that are missing
//! - sampling load, collecting shard sizes and running the weigher
//! - expiring abandoned backups and tokens
//! - removing the remains of deleted state, and unreferenced components
//! - tracking cluster time, firing timers and delivering messages
//! - fetching the encryption keys for secrets
//! - reporting call rates for rate-limited keys
//! - serving subscribers, and executing the calls of Durable Objects
//! - starting and pruning the history of objects

use std::sync::Arc;
use std::time::Duration;

use shardloom::admission;
use shardloom::calls::records::load_meter::SampleWindow;
use shardloom::calls::records::loads::SAMPLE_INTERVAL;
use shardloom::view::View;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::admin::access::expired_tokens;
use crate::admin::components::{preload, readiness, unused};
use crate::admin::state::deletion;
use crate::admin::{backup, operations, reshard, secrets, shard_sizes, weigh};
use crate::ingress::calls::object_calls;
use crate::objects::{erasure_notices, history, live, messages, timers};
use crate::server::NodeServer;

/// Delay between a change of the view and a sweep of all shards' tasks.
const SWEEP_DELAY: Duration = Duration::from_secs(2);
/// Interval at which the leader runs the weigher. Three times the load smoothing window, so that a shard that
/// has just moved shows its full load on the new owner.
const WEIGH_INTERVAL: Duration = Duration::from_secs(30);

/// Runs all background tasks until the server shuts down.
pub async fn run(server: Arc<NodeServer>) {
    let tasks = async {
        tokio::join!(
            track_view(&server),
            preload::run(&server),
            readiness::track(&server),
            readiness::report_to_voters(&server),
            sample_loads(&server),
            run_weigher_periodically(&server),
            shard_sizes::report_periodically(&server),
            backup::expire_reads(&server),
            deletion::remove_leftovers(&server),
            unused::remove_periodically(&server),
            secrets::sync_keys(&server),
            expired_tokens::revoke(&server),
            operations::expire_backups(&server),
            reshard::end_abandoned(&server),
            server.router.relays.probe_links(&server.cluster),
            server.router.relays.poll_clocks(&server.cluster),
            admission::report_usage(&server.admission, &server.cluster),
            server.admission.refresh_issuers(&server.cluster),
            timers::clock::run(&server),
            timers::firing::run(&server),
            messages::dispatcher::run(&server),
            erasure_notices::run(&server),
            history::run(&server),
            object_calls::run(&server),
            live::run(&server)
        )
    };
    let _ = server.close_token().run_until_cancelled(Box::pin(tasks)).await;
}

/// Drops a shard's tasks as soon as the view shows that this node no longer owns it, and drops the statistics
/// of undeployed workloads.
///
/// A new view costs time only for the shards that it changes. A later sweep of all shards finds the tasks of
/// calls that were in flight at the time.
async fn track_view(server: &NodeServer) {
    let mut view_changes = server.cluster.changed();
    let mut applied_view: Option<Arc<View>> = None;
    let mut sweep_at: Option<Instant> = None;
    loop {
        let view = server.cluster.view();
        let is_sweep_due = sweep_at.take_if(|sweep_at| *sweep_at <= Instant::now()).is_some();
        if let Some(slots) = server.router.started_slots() {
            let earlier = applied_view.replace(Arc::clone(&view));
            match earlier
                .filter(|earlier| !is_sweep_due && earlier.workloads.keys().eq(view.workloads.keys()))
            {
                Some(earlier) => slots.apply_view(&view, view.map.changed_since(&earlier.map)),
                None => slots.apply_view(&view, view.map.shards()),
            }
            server.router.version_counts.retain_deployed(&view);
        }
        server.metrics.workloads.sync_workloads(view.workloads.keys());
        server.router.records.failures.retain(|name| view.workloads.contains_key(name));
        drop(view);
        let change = match sweep_at {
            Some(sweep_at) => timeout_at(sweep_at, view_changes.changed()).await.ok(),
            None => Some(view_changes.changed().await),
        };
        match change {
            Some(Ok(())) => sweep_at = sweep_at.or(Some(Instant::now() + SWEEP_DELAY)),
            Some(Err(_)) => return,
            None => {}
        }
    }
}

async fn sample_loads(server: &NodeServer) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = Instant::now();
    loop {
        ticks.tick().await;
        let view = server.cluster.view();
        if let Some(slots) = server.router.started_slots() {
            slots.sample_loads(&view, last.elapsed());
            slots.release_instances(&view);
        }
        server
            .gateways
            .load
            .sample(SampleWindow::new(last.elapsed()), |name| view.workloads.contains_key(name));
        server.gateways.prune(&view);
        last = Instant::now();
    }
}

async fn run_weigher_periodically(server: &NodeServer) {
    let mut ticks = interval(WEIGH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick fires immediately, when there is no load to weigh yet.
    ticks.tick().await;
    loop {
        ticks.tick().await;
        let view = server.cluster.view();
        if view.leader == Some(view.this_node) && view.weigher.is_some() {
            // A failure is reported through the weigher's alarm.
            let _ = weigh::run_local(server).await;
        }
    }
}
