//! Removes the rows of deleted state. Each shard's owner does this with ordinary batches, so the rows
//! disappear from all replicas. [`deletion`](super::deletion) selects the rows.

use std::time::Duration;

use bytes::Bytes;
use shardloom::cluster::state::ShardWriteError;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::call::Executed;
use shardloom_sharding::ids::ShardId;
use tokio::time::timeout;

use crate::server::NodeServer;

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
