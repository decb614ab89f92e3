//! Runs a new layout on all [stored keys](shardloom_objects::stored_keys) of a locked workload. Each
//! owner reads its own shards, while calls continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use shardloom::calls::lookup::shard_by_layout;
use shardloom::cluster::workload_state::WorkloadState;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_host::{LoadedLayout, StateError};
use shardloom_objects::stored_keys::{KeyScan, StoredKey};
use shardloom_protocol::layout::{LayoutRef, PoolLayout};
use shardloom_protocol::peer::rpc;
use shardloom_protocol::placement::{ComparisonReport, ComparisonRequest, MovedKey};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout_at};

use crate::admin::state::usage::{current_placement, format_shards};
use crate::server::NodeServer;

/// Maximum number of shards per request, which limits the work that is lost with an owner.
const REQUEST_SHARDS_MAX: usize = 64;
/// The timeout for retries while no shard can be read. It is several times as long as a failover.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before retrying shards that could not be read.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The timeout for an owner to apply the entry that took the lock.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Compares all shards, or stops at the first key that would move. A shard whose owner fails is read again
/// by its next owner. The shards of `request` are ignored.
///
/// Fails with `not-confirmed` if some shards stay unavailable, or at `deadline`.
pub async fn compare(
    server: &NodeServer,
    request: &ComparisonRequest,
    deadline: Instant,
) -> Result<ComparisonReport, Problem> {
    let mut remaining: BTreeSet<ShardId> = server.cluster.view().map.shards().collect();
    let (mut total, mut progress_at) = (ComparisonReport::default(), Instant::now());
    let mut cause = "no owner serves them".to_owned();
    loop {
        let (view, remaining_before) = (server.cluster.view(), remaining.len());
        let replies = join_all(next_shards(&view, &remaining).into_iter().map(|(owner, shards)| {
            compare_on(server, owner, ComparisonRequest { shards, ..request.clone() }, deadline)
        }));
        for reply in replies.await {
            match reply {
                Ok(report) => {
                    for shard in &report.shards {
                        remaining.remove(shard);
                    }
                    total.merge(report);
                }
                Err(reason) => cause = reason,
            }
        }
        if remaining.is_empty() || total.moved.is_some() {
            return Ok(total);
        }
        if remaining.len() < remaining_before {
            progress_at = Instant::now();
        } else if Instant::now() < deadline.min(progress_at + STALL_TIMEOUT) {
            sleep(RETRY_DELAY).await;
        } else {
            let detail = format!(
                "the new shard function of {} could not be checked on {}: {cause}. Nothing was changed. \
                 Deploy again when `shardloom status` shows that all shards are served",
                request.workload,
                format_shards(&Vec::from_iter(remaining))
            );
            return Err(Problem::new(Code::NotConfirmed, detail));
        }
    }
}

/// Returns the shards that each live owner compares next.
fn next_shards(view: &View, remaining: &BTreeSet<ShardId>) -> BTreeMap<NodeId, Vec<ShardId>> {
    let mut by_owner: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
    for shard in remaining {
        let Some(owner) = view.map.owner(*shard).filter(|owner| view.is_live(*owner)) else { continue };
        let shards = by_owner.entry(owner).or_default();
        if shards.len() < REQUEST_SHARDS_MAX {
            shards.push(*shard);
        }
    }
    by_owner
}

async fn compare_on(
    server: &NodeServer,
    owner: NodeId,
    request: ComparisonRequest,
    deadline: Instant,
) -> Result<ComparisonReport, String> {
    if owner == server.cluster.view().this_node {
        let result = timeout_at(deadline, Box::pin(compare_local(server, &request))).await;
        return result.unwrap_or_else(|_| Err("the comparison timed out".into()));
    }
    let request = rpc::CompareFunction(Box::new(request));
    tokio::select! {
        reply = server.rpc_with_relay(owner, TrafficClass::Bulk, request, deadline) => {
            reply.map_err(|error| format!("node {owner}: {error}"))?
        }
        _ = server.cluster.view_when(|view| !view.is_live(owner), deadline) => {
            Err(format!("node {owner} did not reply in time"))
        }
    }
}

/// Compares those of the requested shards that this node serves. Errors are human-readable messages.
pub async fn compare_local(
    server: &NodeServer,
    request: &ComparisonRequest,
) -> Result<ComparisonReport, String> {
    // From here on, every write on this node checks its own keys.
    let is_locked = |view: &View| view.applied >= request.lock;
    let view = server.cluster.view_when(is_locked, Instant::now() + APPLY_TIMEOUT).await;
    if !is_locked(&view) {
        return Err(format!("node {} is behind the Raft log", view.this_node));
    }
    // Without the lock, the change is rejected whatever the result.
    let lock = view.function_locks.get(&request.workload).filter(|lock| lock.index == request.lock);
    let (Some(lock), Some(current)) = (lock, current_placement(&view, &request.workload)) else {
        return Ok(ComparisonReport { shards: request.shards.clone(), ..ComparisonReport::default() });
    };
    let candidate = server.guests.load_layout(lock.layout()).await.map_err(|error| error.to_string())?;
    let (current, candidate) = (current.layout, Arc::new((candidate, lock.pools.clone())));
    let comparison = LocalComparison { server, view: &view, request, current, candidate };
    let mut total = ComparisonReport::default();
    for shard in &request.shards {
        match comparison.compare_shard(*shard).await {
            Ok(report) => total.merge(report),
            Err(error) => tracing::debug!(%shard, %error, "failed to compare shard functions"),
        }
        if total.moved.is_some() {
            break;
        }
    }
    Ok(total)
}

/// One request on its owner.
struct LocalComparison<'a> {
    server: &'a NodeServer,
    view: &'a View,
    request: &'a ComparisonRequest,
    current: LayoutRef<'a>,
    candidate: Arc<(LoadedLayout, PoolLayout)>,
}

impl LocalComparison<'_> {
    async fn compare_shard(&self, shard: ShardId) -> Result<ComparisonReport, StateError> {
        let (cluster, name) = (&self.server.cluster, &self.request.workload);
        let not_served = || StateError::new("the shard is not served here");
        let epoch = cluster.serving_epoch(shard).ok_or_else(not_served)?;
        let state = cluster.state(shard, epoch).ok_or_else(not_served)?;
        let mut scans = vec![(name.clone(), KeyScan::objects(shard))];
        scans.extend(state.namespaces().into_iter().map(|sender| (sender, KeyScan::messages_to(name))));
        let mut report = ComparisonReport { shards: vec![shard], ..ComparisonReport::default() };
        for (workload, mut scan) in scans {
            let rows = WorkloadState::new(Arc::clone(&state), workload.into());
            while let Some(keys) = scan.next_page(&rows)? {
                if let Some(moved) = self.first_moved(keys).await? {
                    return Ok(ComparisonReport { moved: Some(moved), ..ComparisonReport::default() });
                }
            }
            report.objects += scan.object_count();
            report.hashed_keys += scan.hashed_key_count();
            // Each scan may read from disk.
            tokio::task::yield_now().await;
        }
        // The scan may have missed an object because of a deletion that never commits.
        state.await_commit(state.last_write_position()).await.map_err(|_| not_served())?;
        match cluster.enter(shard) {
            Ok(permit) if permit.epoch() == epoch && permit.may_reply() => Ok(report),
            _ => Err(not_served()),
        }
    }

    async fn first_moved(&self, keys: Vec<StoredKey>) -> Result<Option<MovedKey>, StateError> {
        let (candidate, pools) = (Arc::clone(&self.candidate), Arc::clone(&self.view.pools));
        let if_misplaced = move |StoredKey { key, shard: from }| {
            let to = candidate.0.shard_of(&candidate.1, &pools, &key).ok();
            (to != Some(from)).then_some(MovedKey { key, from, to })
        };
        // Use a blocking thread, because the function may use all its fuel on every key.
        let evaluate = move || keys.into_iter().filter_map(if_misplaced).collect::<Vec<MovedKey>>();
        let misplaced = tokio::task::spawn_blocking(evaluate).await;
        for moved in misplaced.map_err(|error| StateError::new(error.to_string()))? {
            // A message that was routed before an earlier change is not on its key's shard either way.
            if shard_by_layout(&self.server.guests, self.view, self.current, &moved.key).await.ok()
                != moved.to
                || moved.to.is_none()
            {
                return Ok(Some(moved));
            }
        }
        Ok(None)
    }
}
