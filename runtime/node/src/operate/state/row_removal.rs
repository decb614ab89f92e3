//! Removes the rows of deleted state. Each shard's owner does this with ordinary batches, so the rows
//! disappear from all replicas.
//!
//! From format level 3, [`deletion`](super::deletion) selects the rows. Below that level, a workload name has
//! a single permanent namespace, and this module removes the state of undeployed workloads. It never removes
//! the state of a deployed workload: the owner records the end of the log, then checks that the workload is
//! not deployed, and writes only if the log has not grown since. A call runs only on a node that knows its
//! workload, so no acknowledged write is removed.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::call::Executed;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout};

use super::usage::{StateUsage, collect_usage, format_shards, local_sizes};
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::View;

/// Overall timeout for a removal, including shard handovers.
pub const ERASE_MAX: Duration = Duration::from_secs(240);
/// Delay before rechecking shards that no node was serving.
pub const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Rows removed per batch. Keys are at most 2 KiB, so this is well within the batch size limit.
const BATCH_ROWS: usize = 256;
/// Bytes read from the shard to build one batch.
const SCAN_BYTES: usize = 1 << 20;
/// How long a removal waits for its commit. This is longer than a handover takes.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// Returns the error for a deletion that took effect but left rows behind. It must not report `executed: no`,
/// because clients would retry and could delete a workload that was deployed in the meantime.
pub(super) fn incomplete(detail: String) -> Problem {
    Problem::new(Code::NotConfirmed, detail).executed(Executed::Unknown)
}

/// Removes all state of an undeployed workload, and returns the number of rows removed. After an error, some
/// rows may have been removed, and it is safe to retry.
pub async fn erase(server: &NodeServer, name: &str) -> Result<u64, Problem> {
    let deadline = Instant::now() + ERASE_MAX;
    let mut rows = 0;
    loop {
        let view = server.cluster.view();
        let StateUsage { with_state, unknown, .. } = collect_usage(server, &view, name).await;
        if with_state.is_empty() && unknown.is_empty() {
            return Ok(rows);
        }
        if Instant::now() >= deadline {
            let left: Vec<ShardId> = with_state.into_iter().chain(unknown).collect();
            let detail = format!(
                "{name} may still have state on {}: try again when `shardloom status` shows that all shards \
                 are served",
                format_shards(&left)
            );
            return Err(incomplete(detail));
        }
        if with_state.is_empty() {
            // State on shards that could not be checked is removed by their next owner.
            sleep(RETRY_DELAY).await;
            continue;
        }
        let nodes = view.live_nodes().map(|node| erase_on(server, &view, node, name, deadline));
        for erased in join_all(nodes).await {
            rows += erased.map_err(|reason| {
                let detail = format!("the state of {name} was not completely deleted: {reason}; try again");
                incomplete(detail)
            })?;
        }
    }
}

async fn erase_on(
    server: &NodeServer,
    view: &View,
    node: NodeId,
    name: &str,
    deadline: Instant,
) -> Result<u64, String> {
    if node == view.this_node {
        return erase_local(server, name).await;
    }
    let request = PeerRequest::EraseState(name.to_owned()).encode().map_err(|error| error.to_string())?;
    let reply = server.cluster.request(node, TrafficClass::Bulk, request, deadline).await;
    let bytes = reply.map_err(|error| format!("node {node}: {error}"))?;
    match PeerReply::decode(&bytes) {
        Ok(PeerReply::ErasedState(erased)) => erased,
        other => Err(format!("unexpected reply from node {node}: {other:?}")),
    }
}

/// Removes a workload's state from the shards that this node serves, and returns the number of rows removed.
/// After an error, some rows may have been removed.
pub async fn erase_local(server: &NodeServer, name: &str) -> Result<u64, String> {
    let check = |view: &View| match view.workloads.contains_key(name) {
        true => Err(format!("{name} was redeployed during the deletion, so its remaining state was kept")),
        false => Ok(()),
    };
    let mut rows = 0;
    for (shard, bytes) in local_sizes(server, name).await {
        if bytes > 0 {
            rows += erase_shard(server, shard, name, check).await?.rows;
        }
    }
    Ok(rows)
}

/// Result of removing a namespace's rows from one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EraseProgress {
    /// Number of rows removed.
    pub rows: u64,
    /// Whether no rows remain. If this node loses the shard midway, the next owner continues.
    pub is_complete: bool,
}

/// Removes a namespace's rows from a shard, if this node serves it, and updates the recorded size. Calls
/// `check` before each batch. After an error, some rows may have been removed.
pub async fn erase_shard(
    server: &NodeServer,
    shard: ShardId,
    namespace: &str,
    check: impl Fn(&View) -> Result<(), String>,
) -> Result<EraseProgress, String> {
    let mut erased = EraseProgress { rows: 0, is_complete: false };
    let Ok(permit) = server.cluster.enter(shard) else { return Ok(erased) };
    let Some(state) = server.cluster.state_by_namespace(shard, permit.epoch()) else { return Ok(erased) };
    loop {
        // Read the log end before checking what is deployed. If the workload is redeployed in between, its
        // calls write after this position, which voids the batch.
        let last = state.last();
        check(&server.cluster.view())?;
        let found = match state.scan(namespace, &[], None, BATCH_ROWS, SCAN_BYTES) {
            Ok(found) => found,
            Err(_) if !permit.may_reply() => return Ok(erased),
            Err(error) => return Err(format!("shard {shard}: {error}")),
        };
        let count = found.len() as u64;
        let written = if found.is_empty() {
            if state.bytes(namespace) == 0 {
                return Ok(EraseProgress { is_complete: true, ..erased });
            }
            state.recount(namespace).await.map(|()| state.last())
        } else {
            let changes =
                found.into_iter().map(|(key, _): (Bytes, Bytes)| Change { key, value: None }).collect();
            let (request, workload) = (server.router.new_id(), namespace.to_owned());
            let batch = WriteBatch { request, workload, changes, reply: None, idempotency: None };
            state.write_when(&batch, &|newest| newest == last).await
        };
        let position = match written {
            Ok(position) => position,
            Err(ShardWriteError::NotServed) => return Ok(erased),
            // Another workload wrote on this shard, or the database is behind.
            Err(ShardWriteError::Conflict | ShardWriteError::Busy(_)) => continue,
            Err(error) => return Err(format!("shard {shard}: {error}")),
        };
        let mut committed = state.committed();
        let reached = committed.wait_for(|upto| *upto >= position);
        match timeout(COMMIT_WAIT_MAX, reached).await {
            Ok(Ok(_)) => erased.rows += count,
            Ok(Err(_)) => return Ok(erased),
            Err(_) => return Err(format!("shard {shard}: timed out waiting for the deletion to commit")),
        }
    }
}
