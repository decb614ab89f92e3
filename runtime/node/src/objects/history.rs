//! The background work for history: it starts and stops the recording on the shards that this node serves,
//! and deletes expired points. It runs no calls, so it also covers paused and undeployed workloads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom::calls::state_handles::StateHandle;
use shardloom::cluster::peers::skip_failures;
use shardloom::cluster::state::ShardWriteError;
use shardloom::view::View;
use shardloom_objects::history;
use shardloom_objects::rows::HISTORY_HEADS;
use shardloom_protocol::peer::rpc;
use tokio::time::{Instant, sleep, timeout};

use crate::server::NodeServer;
use shardloom_transport::TrafficClass;

/// The longest time between two checks of the shards. A change of the view starts one at once.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest time between two checks, because views change often while shards move.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// The interval between searches for the history of workloads that no longer record it. A search reads a row
/// of every workload on every shard.
const SEARCH_INTERVAL: Duration = Duration::from_secs(600);
/// The number of heads per scan.
const SCAN_HEADS: usize = 256;
/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

pub async fn run(server: &NodeServer) {
    // Separate loops, so that a long deletion does not delay the start of a recording.
    tokio::join!(start_recordings(server), prune_periodically(server));
}

async fn start_recordings(server: &NodeServer) {
    let mut view_changes = server.cluster.changed();
    let mut previous = BTreeSet::new();
    loop {
        let recorded = recorded_workloads(&server.cluster.view());
        for name in recorded.union(&previous) {
            for handle in handles(server, name) {
                // The next check tries again.
                let _ = sync_coverage(server, &handle, name).await;
            }
        }
        previous = recorded;
        sleep(POLL_PAUSE).await;
        let _ = timeout(POLL_INTERVAL, view_changes.changed()).await;
    }
}

async fn prune_periodically(server: &NodeServer) {
    let mut names = BTreeSet::new();
    let mut last_search = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        if last_search.elapsed() >= SEARCH_INTERVAL {
            names = find_stored_history(server).await;
            last_search = Instant::now();
        }
        names.extend(recorded_workloads(&server.cluster.view()));
        for name in &names {
            for handle in handles(server, name) {
                if let Err(error) = prune(server, &handle, name).await {
                    tracing::debug!(shard = %handle.shard, workload = name, %error, "failed to prune history");
                    handle.history.request_pruning();
                }
            }
        }
    }
}

async fn sync_coverage(server: &NodeServer, handle: &StateHandle, name: &str) -> Result<(), ShardWriteError> {
    handle.sync_coverage(&server.cluster, name, || server.router.time.now_or_local()).await
}

async fn prune(server: &NodeServer, handle: &StateHandle, name: &str) -> Result<(), ShardWriteError> {
    handle.view.history_bytes().await?;
    sync_coverage(server, handle, name).await?;
    let coverage = handle.coverage()?;
    let interval = coverage.map_or(SEARCH_INTERVAL, |coverage| Duration::from_millis(coverage.interval_ms()));
    // A wrong local clock must not delete anything.
    let Some(now) = server.router.time.now().filter(|_| handle.history.start_pruning(interval)) else {
        return Ok(());
    };
    let is_current = || handle.is_current(handle.epoch, name, &server.cluster.view());
    let mut start = String::new();
    while let heads @ [.., (last, _)] = &history::heads(&*handle.view, &start, SCAN_HEADS)?[..] {
        for (key, _) in heads.iter().filter(|(_, head)| history::needs_pruning(head, coverage.as_ref(), now))
        {
            let mut cursor = Bytes::new();
            while is_current() && handle.prune_history(key, Some(now), &mut cursor).await? {
                // Calls then queue behind at most one step.
                handle
                    .state
                    .await_commit(handle.state.last_write_position())
                    .await
                    .or(Err(ShardWriteError::NotServed))?;
            }
        }
        start = format!("{last}\0");
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Returns the workloads that have history rows on this node's shards.
async fn find_stored_history(server: &NodeServer) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for shard in server.cluster.view().map.shards() {
        let state = server.cluster.serving_epoch(shard).and_then(|epoch| server.cluster.state(shard, epoch));
        let Some(state) = state else { continue };
        for name in state.namespaces() {
            let first = state.scan(&name, &HISTORY_HEADS, None, 1, 0).unwrap_or_default();
            names.extend(first.iter().any(|(row, _)| history::is_history_row(row)).then_some(name));
            tokio::task::yield_now().await;
        }
    }
    names
}

fn recorded_workloads(view: &View) -> BTreeSet<String> {
    view.workloads
        .values()
        .filter(|workload| workload.spec.history_seconds.is_some())
        .map(|workload| workload.name.clone())
        .collect()
}

fn handles(server: &NodeServer, name: &str) -> Vec<Arc<StateHandle>> {
    server.cluster.view().map.shards().filter_map(|shard| server.router.state_handle(shard, name)).collect()
}

/// Returns the workloads whose history was recently cut short on this node.
pub fn local_losses(server: &NodeServer) -> Vec<String> {
    let has_loss =
        |name: &String| handles(server, name).iter().any(|handle| handle.history.has_recent_loss());
    recorded_workloads(&server.cluster.view()).into_iter().filter(has_loss).collect()
}

pub async fn collect_warnings(server: &NodeServer, view: &View) -> Vec<String> {
    if recorded_workloads(view).is_empty() {
        return Vec::new();
    }
    let nodes = view.live_nodes().collect();
    let local = || async { local_losses(server) };
    let replies =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::HistoryLosses, REPLY_TIMEOUT, local).await;
    let names = BTreeSet::from_iter(
        skip_failures(replies, "failed to get history losses from node").into_iter().flatten(),
    );
    let warning = |name| {
        format!(
            "{name} has dropped restore points early during the last hour, because of history_bytes, a full disk, \
             or very large or many changes to one object: see `shardloom history {name}`"
        )
    };
    names.into_iter().map(warning).collect()
}
