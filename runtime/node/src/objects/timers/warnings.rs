//! Timer warnings for `shardloom status`: dead-lettered timers, and timers that are due while their workload
//! is paused.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::calls::follow_up::location_set::LocationSet;
use shardloom::cluster::peers::skip_failures;
use shardloom::view::View;
use shardloom_objects::timers::{DEAD_LETTER, due_until};
use shardloom_protocol::peer::rpc;
use shardloom_protocol::timers::TimerAlert;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of rows counted per workload and shard. An exact count above this is not useful.
const COUNTED_ROWS_MAX: usize = 1_000;
/// Approximate bytes of those rows, which the count loads.
const COUNTED_BYTES_MAX: usize = 64 << 20;

/// Collects timer warnings from all live nodes.
pub async fn collect(server: &NodeServer, view: &View) -> Vec<String> {
    if view.workloads.is_empty() {
        return Vec::new();
    }
    let (nodes, local) = (view.live_nodes().collect(), || local_alerts(server));
    let replies =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::TimerAlerts, REPLY_TIMEOUT, local).await;
    let replies = skip_failures(replies, "failed to fetch timer status from a peer");
    let mut alerts_by_workload: BTreeMap<String, (u64, bool)> = BTreeMap::new();
    for TimerAlert { workload, given_up, stands_still } in replies.into_iter().flatten() {
        let (total_dead_letters, any_stalled) = alerts_by_workload.entry(workload).or_default();
        *total_dead_letters += given_up;
        *any_stalled |= stands_still;
    }
    alerts_by_workload
        .iter()
        .flat_map(|(workload, (dead_letters, is_stalled))| {
            let is_workflow =
                view.workloads.get(workload).is_some_and(|found| found.spec.host_only.contains("$turn"));
            format_warnings(workload, *dead_letters, *is_stalled, is_workflow)
        })
        .collect()
}

/// Returns the timer alerts of the shards that this node serves.
pub async fn local_alerts(server: &NodeServer) -> Vec<TimerAlert> {
    let view = server.cluster.view();
    let state = |shard| server.cluster.state(shard, server.cluster.serving_epoch(shard)?);
    let mut alerts: BTreeMap<String, TimerAlert> = BTreeMap::new();
    let mut update = |workload: &str, change: &dyn Fn(&mut TimerAlert)| {
        let empty = TimerAlert { workload: workload.to_owned(), given_up: 0, stands_still: false };
        change(alerts.entry(workload.to_owned()).or_insert(empty));
    };
    for (workload, count) in
        count_rows(server, &server.router.follow_up.timer_queue.dead_letters, DEAD_LETTER)
    {
        update(&workload, &|alert| alert.given_up = count);
    }
    let due_cutoff = due_until(server.router.time.now().unwrap_or(0));
    // A locked workload cannot be resumed until its operation ends.
    let can_resume =
        |name: &&String| view.workloads.contains_key(*name) && view.operations.check_unlocked(name).is_ok();
    for workload in view.paused.iter().filter(can_resume) {
        for shard in view.map.shards().filter(|shard| view.map.owner(*shard) == Some(view.this_node)) {
            let due = state(shard)
                .and_then(|state| state.scan(workload, &due_cutoff.start, Some(&due_cutoff.end), 1, 0).ok());
            if due.is_some_and(|due| !due.is_empty()) {
                update(workload, &|alert| alert.stands_still = true);
                break;
            }
            // Each scan may read from disk.
            tokio::task::yield_now().await;
        }
    }
    alerts.into_values().collect()
}

/// Counts each deployed workload's rows of `kind` at the given locations. Skips shards that this node does
/// not serve.
pub fn count_rows(server: &NodeServer, locations: &LocationSet, kind: u8) -> BTreeMap<String, u64> {
    let mut counts = locations.count(|location| {
        let state = server.cluster.state(location.shard, server.cluster.serving_epoch(location.shard)?)?;
        Some(
            state
                .scan(&location.workload, &[kind], Some(&[kind + 1]), COUNTED_ROWS_MAX, COUNTED_BYTES_MAX)
                .ok()?
                .len(),
        )
    });
    let view = server.cluster.view();
    counts.retain(|workload, _| view.workloads.contains_key(workload));
    counts
}

fn format_warnings(workload: &str, dead_letters: u64, is_stalled: bool, is_workflow: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if dead_letters > 0 && is_workflow {
        warnings.push(format!(
            "{dead_letters} run(s) or timer(s) of {workload} have stalled: see `shardloom workflow list \
             {workload} --stalled` and `shardloom timers {workload} --dead-letters`"
        ));
    } else if dead_letters > 0 {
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
