//! The node's background tasks:
//!
//! - tracking the view and preloading deployed components
//! - sampling load, collecting shard sizes and running the weigher
//! - expiring abandoned backups and tokens
//! - removing the remains of deleted state, and unreferenced components
//! - tracking cluster time, firing timers and delivering messages
//! - fetching the encryption keys for secrets
//! - reporting call rates for rate-limited keys
//! - serving subscribers

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::rpc;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout, timeout_at};

use crate::admission;
use crate::calls::records::loads::SAMPLE_INTERVAL;
use crate::objects::{erasure_notices, live, messages, timers};
use crate::operate::components::required::{RequiredComponent, required_components};
use crate::operate::components::unused;
use crate::operate::state::deletion;
use crate::operate::{backup, expired_tokens, operations, secrets, shard_sizes, weigh};
use crate::server::NodeServer;
use crate::view::View;

/// Log filters refer to this target, so it does not follow the module path.
const LOG_TARGET: &str = "shardloom::node::chores";

/// Initial backoff before a component that failed to load is retried. Doubles after each failure.
const COMPONENT_RETRY_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff between those retries.
const COMPONENT_RETRY_MAX: Duration = Duration::from_secs(30);
/// Interval at which a starting node checks whether it knows the deployed workloads yet.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time allowed for confirming that all deployed components are compiled, before the node reports that it is
/// compiling.
const COMPILING_REPORT_DELAY: Duration = Duration::from_millis(300);
/// Interval between those reports.
const COMPILING_REPORT_INTERVAL: Duration = Duration::from_secs(1);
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
            preload_components(&server),
            report_compiling(&server),
            sample_loads(&server),
            run_weigher_periodically(&server),
            shard_sizes::report_periodically(&server),
            backup::expire_reads(&server),
            deletion::remove_leftovers(&server),
            unused::remove_periodically(&server),
            secrets::sync_keys(&server),
            expired_tokens::revoke(&server),
            operations::expire_backups(&server),
            server.router.relays.probe_unreachable(&server.cluster),
            server.router.relays.poll_clocks(&server.cluster),
            admission::report_usage(&server.admission, &server.cluster),
            server.admission.refresh_issuers(&server.cluster),
            timers::clock::run(&server),
            timers::firing::run(&server),
            messages::dispatcher::run(&server),
            erasure_notices::run(&server),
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

/// Fetches and compiles the components of all retained versions, and keeps those of running versions loaded
/// ahead of their first call. This is how a node that joins later obtains them.
async fn preload_components(server: &NodeServer) {
    let mut view_changes = server.cluster.changed();
    let mut ready = BTreeSet::new();
    let mut backoff = COMPONENT_RETRY_MIN;
    loop {
        let view = server.cluster.view();
        let (required, is_current) = (required_components(&view), view.lease_live && view.epoch().0 > 0);
        drop(view);
        let keep_loaded =
            |component: &Digest| required.iter().any(|entry| entry.preload && entry.component == *component);
        ready.retain(|component| required.iter().any(|entry| entry.component == *component));
        server.guests.retain(keep_loaded);
        let mut is_any_missing = false;
        for RequiredComponent { component, role, .. } in &required {
            if ready.contains(component) {
                continue;
            }
            match server.guests.prepare(component, *role).await {
                Ok(()) => is_any_missing |= !ready.insert(*component),
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, %error, "a deployed component is not ready on this node yet");
                    is_any_missing = true;
                }
            }
        }
        server.guests.retain(keep_loaded);
        if is_current {
            server.mark_components_ready();
        }
        if is_any_missing {
            let _ = timeout(backoff, view_changes.changed()).await;
            // Changes may arrive in quick succession, so limit attempts to one per second.
            sleep(COMPONENT_RETRY_MIN).await;
            backoff = (2 * backoff).min(COMPONENT_RETRY_MAX);
            continue;
        }
        backoff = COMPONENT_RETRY_MIN;
        if !server.has_components() {
            let _ = timeout(STARTUP_POLL_INTERVAL, view_changes.changed()).await;
        } else if view_changes.changed().await.is_err() {
            return;
        }
    }
}

/// Reports to the leader that this node is still compiling deployed components, until it has finished.
/// Otherwise, calls to any shards that it owned would have to wait.
async fn report_compiling(server: &NodeServer) {
    // On most starts, all components are already compiled.
    sleep(COMPILING_REPORT_DELAY).await;
    while !server.has_components() {
        let view = server.cluster.view();
        match view.leader {
            Some(leader) if leader == view.this_node => server.cluster.report_compiling(leader),
            Some(leader) => {
                let (request, deadline) =
                    (rpc::Compiling(view.this_node), Instant::now() + COMPILING_REPORT_INTERVAL);
                // A leader on an older build rejects this request.
                let _ = server.cluster.rpc(leader, TrafficClass::Control, request, deadline).await;
            }
            None => {}
        }
        sleep(COMPILING_REPORT_INTERVAL).await;
    }
}

async fn sample_loads(server: &NodeServer) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = Instant::now();
    loop {
        ticks.tick().await;
        if let Some(slots) = server.router.started_slots() {
            let view = server.cluster.view();
            slots.sample_loads(&view, last.elapsed());
            slots.release_instances(&view);
        }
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
