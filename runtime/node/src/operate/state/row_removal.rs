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
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::call::Executed;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout};

use super::usage::{StateUsage, collect_usage, format_shards, local_sizes};
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::View;

/// Overall timeout for a removal, including shard handovers.
pub const ERASE_TIMEOUT: Duration = Duration::from_secs(240);
/// Delay before rechecking shards that no node was serving.
pub const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Rows removed per batch. Keys are at most 2 KiB, so this is well within the batch size limit.
const BATCH_ROWS: usize = 256;
/// Bytes read from the shard to build one batch.
const SCAN_BYTES: usize = 1 << 20;
/// How long a removal waits for its commit. This is longer than a handover takes.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the error for a deletion that took effect but left rows behind. It must not report `executed: no`,
/// because clients would retry and could delete a workload that was deployed in the meantime.
pub(super) fn incomplete(detail: String) -> Problem {
    Problem::new(Code::NotConfirmed, detail).executed(Executed::Unknown)
}

/// Removes all state of an undeployed workload, and returns the number of rows removed. After an error, some
/// rows may have been removed, and it is safe to retry.
pub async fn erase(server: &NodeServer, name: &str) -> Result<u64, Problem> {
    let deadline = Instant::now() + ERASE_TIMEOUT;
    let mut rows = 0;
    loop {
        let view = server.cluster.view();
        let StateUsage { with_state, unknown, .. } = collect_usage(server, &view, name).await;
        if with_state.is_empty() && unknown.is_empty() {
            return Ok(rows);
        }
        if Instant::now() >= deadline {
            let remaining_shards: Vec<ShardId> = with_state.into_iter().chain(unknown).collect();
            let detail = format!(
                "{name} may still have state on {}: try again when `shardloom status` shows that all shards \
                 are served",
                format_shards(&remaining_shards)
            );
            return Err(incomplete(detail));
        }
        if with_state.is_empty() {
            // State on shards that could not be checked is removed by their next owner.
            sleep(RETRY_DELAY).await;
            continue;
        }
        let (nodes, request) = (view.live_nodes().collect(), rpc::EraseState(name.to_owned()));
        let (time_left, local) =
            (deadline.saturating_duration_since(Instant::now()), || erase_local(server, name));
        for (node, reply) in
            server.cluster.fan_out(nodes, TrafficClass::Bulk, request, time_left, local).await
        {
            let count = reply.unwrap_or_else(|error| Err(format!("node {node}: {error}")));
            rows += count.map_err(|reason| {
                let detail = format!("the state of {name} was not completely deleted: {reason}; try again");
                incomplete(detail)
            })?;
        }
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
    let mut progress = EraseProgress { rows: 0, is_complete: false };
    let Ok(permit) = server.cluster.enter(shard) else { return Ok(progress) };
    let Some(state) = server.cluster.state_by_namespace(shard, permit.epoch()) else { return Ok(progress) };
    loop {
        // Read the log end before checking what is deployed. If the workload is redeployed in between, its
        // calls write after this position, which voids the batch.
        let last = state.last_write_position();
        check(&server.cluster.view())?;
        let rows = match state.scan(namespace, &[], None, BATCH_ROWS, SCAN_BYTES) {
            Ok(rows) => rows,
            Err(_) if !permit.may_reply() => return Ok(progress),
            Err(error) => return Err(format!("shard {shard}: {error}")),
        };
        let count = rows.len() as u64;
        let write_result = if rows.is_empty() {
            if state.bytes(namespace) == 0 {
                return Ok(EraseProgress { is_complete: true, ..progress });
            }
            state.recount(namespace).await.map(|()| state.last_write_position())
        } else {
            let changes =
                rows.into_iter().map(|(key, _): (Bytes, Bytes)| Change { key, value: None }).collect();
            let (request, workload) = (server.router.new_id(), namespace.to_owned());
            let batch = WriteBatch { request, workload, changes, reply: None, idempotency: None };
            state.write_when(&batch, &|newest| newest == last).await
        };
        let position = match write_result {
            Ok(position) => position,
            Err(ShardWriteError::NotServed) => return Ok(progress),
            // Another workload wrote on this shard, or the database is behind.
            Err(ShardWriteError::Conflict | ShardWriteError::Busy(_)) => continue,
            Err(error) => return Err(format!("shard {shard}: {error}")),
        };
        let mut committed = state.committed();
        let commit_wait = committed.wait_for(|commit_position| *commit_position >= position);
        match timeout(COMMIT_TIMEOUT, commit_wait).await {
            Ok(Ok(_)) => progress.rows += count,
            Ok(Err(_)) => return Ok(progress),
            Err(_) => return Err(format!("shard {shard}: timed out waiting for the deletion to commit")),
        }
    }
}
