//! Permanently deletes a workload's state. One control log entry makes the state invisible everywhere at once
//! ([`Erasures`](shardloom_control::Erasures)). The invisible rows are removed afterwards.
//!
//! The requester waits until the rows are gone. If it is interrupted, each shard owner removes them on its
//! own a little later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use shardloom::cluster::peers::RpcError;
use shardloom::problem::Problem;
use shardloom_control::workload_of_namespace;
use shardloom_protocol::peer::{DeletionProgress, rpc};
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use super::row_removal::{ERASE_TIMEOUT, EraseProgress, RETRY_DELAY, erase_shard, incomplete};
use super::usage::format_shards;
use crate::server::NodeServer;

/// How long a node works on one request. It then reports its progress and gets another request.
const TIME_SLICE_MAX: Duration = Duration::from_secs(5);
/// Extra time allowed for the reply, because a batch in flight must wait for its commit.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between scans for leftover rows.
const LEFTOVER_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// Makes all shard owners remove the rows of `name` that the entry `deletion_index` has discarded. Returns
/// the number of rows removed.
///
/// Fails with `not-confirmed` if rows remain. Those rows are invisible.
pub async fn remove(server: &NodeServer, name: &str, deletion_index: u64) -> Result<u64, Problem> {
    let deadline = Instant::now() + ERASE_TIMEOUT;
    let (mut rows, mut cleared_shards) = (0, BTreeSet::new());
    loop {
        let view = server.cluster.view();
        let (nodes, request) = (
            view.live_nodes().collect(),
            rpc::DeleteState { name: name.to_owned(), deleted: deletion_index },
        );
        let (timeout, local) =
            (TIME_SLICE_MAX + REPLY_TIMEOUT, || remove_local(server, name, deletion_index));
        for (node, reply) in server.cluster.fan_out(nodes, TrafficClass::Bulk, request, timeout, local).await
        {
            let progress = match reply {
                Ok(progress) => progress,
                Err(RpcError::NoReply(error)) => {
                    // The node's shards may get a new owner, which a later round will reach.
                    tracing::debug!(%node, name, %error, "failed to get state deletion progress from node");
                    continue;
                }
                Err(error) => Err(format!("node {node}: {error}")),
            };
            let DeletionProgress { rows: removed_rows, shards } = progress.map_err(|reason| {
                let detail = format!(
                    "the state of {name} is deleted, but some rows are still on disk: {reason}. They will \
                     be removed in the background"
                );
                incomplete(detail)
            })?;
            rows += removed_rows;
            cleared_shards.extend(shards);
        }
        let remaining_shards: Vec<ShardId> =
            view.map.shards().filter(|shard| !cleared_shards.contains(shard)).collect();
        if remaining_shards.is_empty() {
            return Ok(rows);
        }
        if Instant::now() >= deadline {
            let detail = format!(
                "the state of {name} is deleted, but rows remain on {}. The next owner of each shard will \
                 remove them",
                format_shards(&remaining_shards)
            );
            return Err(incomplete(detail));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Removes the rows of `name` that the entry `deletion_index` has discarded from the shards that this node
/// serves, for at most one time slice. After an error, some rows may have been removed.
pub async fn remove_local(
    server: &NodeServer,
    name: &str,
    deletion_index: u64,
) -> Result<DeletionProgress, String> {
    let deadline = Instant::now() + TIME_SLICE_MAX;
    let view = server.cluster.view_when(|view| view.applied >= deletion_index, deadline).await;
    let mut progress = DeletionProgress::default();
    if view.applied < deletion_index {
        return Ok(progress);
    }
    for shard in view.map.shards() {
        if Instant::now() >= deadline {
            break;
        }
        let Some(mut namespaces) = namespaces(server, shard) else { continue };
        // A wrong recorded size may make the namespace look empty.
        namespaces.insert(name.to_owned());
        namespaces.retain(|namespace| {
            workload_of_namespace(namespace) == name && view.restores.is_discarded(&view.erasures, namespace)
        });
        let mut is_complete = true;
        for namespace in namespaces {
            let EraseProgress { rows, is_complete: is_cleared } =
                erase_shard(server, shard, &namespace, |_| Ok(())).await?;
            progress.rows += rows;
            is_complete &= is_cleared;
        }
        if is_complete {
            progress.shards.push(shard);
        }
        // A scan may read from disk even if it finds nothing.
        tokio::task::yield_now().await;
    }
    Ok(progress)
}

/// Returns the namespaces on a shard, if this node serves it.
fn namespaces(server: &NodeServer, shard: ShardId) -> Option<BTreeSet<String>> {
    let state = server.cluster.state_by_namespace(shard, server.cluster.serving_epoch(shard)?)?;
    Some(state.namespaces().into_iter().collect())
}

/// Periodically removes rows that an interrupted deletion left on this node's shards.
pub async fn remove_leftovers(server: &NodeServer) {
    let mut leftovers = LeftoverNamespaces::default();
    loop {
        sleep(LEFTOVER_SCAN_INTERVAL).await;
        leftovers.remove(server, ERASE_TIMEOUT).await;
    }
}

/// Deleted namespaces that still have rows, with the time when each was first seen.
#[derive(Debug, Default)]
pub struct LeftoverNamespaces(BTreeMap<String, Instant>);

impl LeftoverNamespaces {
    /// Removes namespaces that were first seen at least `age` ago. Until then, the requester of the deletion
    /// may still be waiting for it and counting the rows.
    pub async fn remove(&mut self, server: &NodeServer, age: Duration) {
        let view = server.cluster.view();
        if view.erasures.is_empty() && view.restores.staging.aborted.is_empty() {
            return;
        }
        let (now, mut first_seen_times) = (Instant::now(), BTreeMap::new());
        for shard in view.map.shards() {
            let present = namespaces(server, shard).unwrap_or_default();
            for namespace in
                present.into_iter().filter(|namespace| view.restores.is_discarded(&view.erasures, namespace))
            {
                let first_seen_at = self.0.get(&namespace).copied().unwrap_or(now);
                if now.duration_since(first_seen_at) >= age
                    && let Err(reason) = erase_shard(server, shard, &namespace, |_| Ok(())).await
                {
                    tracing::warn!(namespace, reason, "failed to remove deleted state; will retry");
                }
                first_seen_times.insert(namespace, first_seen_at);
            }
        }
        self.0 = first_seen_times;
    }
}
