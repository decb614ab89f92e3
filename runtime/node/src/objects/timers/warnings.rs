//! Timer warnings for `shardloom status`: dead-lettered timers, and timers that are due while their workload
//! is paused.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use shardloom_objects::timers::{DEAD_LETTER, due_until};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_protocol::timers::TimerAlert;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::calls::follow_up::location_set::LocationSet;
use crate::cluster::time::TIMERS_SINCE;
use crate::server::NodeServer;
use crate::view::View;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_WAIT_MAX: Duration = Duration::from_millis(500);
/// Maximum number of rows counted per workload and shard. An exact count above this is not useful.
const COUNTED_MAX: usize = 1_000;

/// Collects timer warnings from all live nodes.
pub async fn collect(server: &NodeServer, view: &View) -> Vec<String> {
    if view.format_level < TIMERS_SINCE || view.workloads.is_empty() {
        return Vec::new();
    }
    let replies = join_all(view.live_nodes().map(|node| fetch(server, view, node))).await;
    let mut merged: BTreeMap<String, (u64, bool)> = BTreeMap::new();
    for TimerAlert { workload, given_up, stands_still } in replies.into_iter().flatten() {
        let (total_dead_letters, any_stalled) = merged.entry(workload).or_default();
        *total_dead_letters += given_up;
        *any_stalled |= stands_still;
    }
    merged
        .iter()
        .flat_map(|(workload, (given_up, stands_still))| format_warnings(workload, *given_up, *stands_still))
        .collect()
}

async fn fetch(server: &NodeServer, view: &View, node: NodeId) -> Vec<TimerAlert> {
    if node == view.this_node {
        return local_status(server).await;
    }
    let Ok(request) = PeerRequest::TimerAlerts.encode() else { return Vec::new() };
    let deadline = Instant::now() + REPLY_WAIT_MAX;
    let reply = server.cluster.request(node, TrafficClass::Control, request, deadline).await;
    match reply.map(|bytes| PeerReply::decode(&bytes)) {
        Ok(Ok(PeerReply::TimerAlerts(statuses))) => statuses,
        other => {
            tracing::debug!(%node, ?other, "failed to fetch timer status from a peer");
            Vec::new()
        }
    }
}

/// Returns the timer status of the shards that this node serves.
pub async fn local_status(server: &NodeServer) -> Vec<TimerAlert> {
    let view = server.cluster.view();
    let state = |shard| server.cluster.state(shard, server.cluster.serving_epoch(shard)?);
    let mut statuses: BTreeMap<String, TimerAlert> = BTreeMap::new();
    let mut update = |workload: &str, change: &dyn Fn(&mut TimerAlert)| {
        let empty = TimerAlert { workload: workload.to_owned(), given_up: 0, stands_still: false };
        change(statuses.entry(workload.to_owned()).or_insert(empty));
    };
    for (workload, count) in count_rows(server, &server.router.timer_queue.dead_letters, DEAD_LETTER) {
        update(&workload, &|status| status.given_up = count);
    }
    let until = due_until(server.router.time.now().unwrap_or(0));
    // A locked workload cannot be resumed until its operation ends.
    let can_resume =
        |name: &&String| view.workloads.contains_key(*name) && view.operations.check_unlocked(name).is_ok();
    for workload in view.paused.iter().filter(can_resume) {
        for shard in view.map.shards().filter(|shard| view.map.owner(*shard) == Some(view.this_node)) {
            let due = state(shard)
                .and_then(|state| state.scan(workload, &until.start, Some(&until.end), 1, 0).ok());
            if due.is_some_and(|due| !due.is_empty()) {
                update(workload, &|status| status.stands_still = true);
                break;
            }
            // Each scan may read from disk.
            tokio::task::yield_now().await;
        }
    }
    statuses.into_values().collect()
}

/// Counts each deployed workload's rows of `kind` at the given locations. Skips shards that this node does
/// not serve.
pub fn count_rows(server: &NodeServer, places: &LocationSet, kind: u8) -> BTreeMap<String, u64> {
    let mut counts = places.count(|place| {
        let state = server.cluster.state(place.shard, server.cluster.serving_epoch(place.shard)?)?;
        Some(state.scan(&place.workload, &[kind], Some(&[kind + 1]), COUNTED_MAX, usize::MAX).ok()?.len())
    });
    let view = server.cluster.view();
    counts.retain(|workload, _| view.workloads.contains_key(workload));
    counts
}

fn format_warnings(workload: &str, dead_letters: u64, is_stalled: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if dead_letters > 0 {
        warnings.push(format!(
            "{dead_letters} timer(s) of {workload} were dead-lettered after being rejected or failing \
             repeatedly: inspect, retry or delete them with `shardloom timers {workload} --dead-letters`"
        ));
    }
    if is_stalled {
        warnings.push(format!(
            "timers or messages of {workload} are due, but it is paused: run `shardloom resume {workload}`"
        ));
    }
    warnings
}
