//! Writes restored rows to a shard as ordinary batches of its owner.
//!
//! The owner records the end of the log, then checks that the rows may be written, and writes them only if
//! the log has not grown since. A call runs only on a node that knows its workload, so no call's write can
//! precede a restored row.

use std::sync::Arc;

use bytes::Bytes;
use shardloom::cluster::state::{ShardState, ShardWriteError, batch, check_large_rows};
use shardloom::view::View;
use shardloom_cluster::shards::serving::CallPermit;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::peer::TransferError;
use shardloom_protocol::shard_file::decode_rows;
use shardloom_sharding::ids::{Position, ShardId};

use super::INTERNAL_PREFIX;
use crate::server::NodeServer;

/// Size of the rows in one batch, well below the log's limit.
const BATCH_BYTES: usize = 256 << 10;

/// Writer of restored rows for a shard that this node serves.
pub(crate) struct RestoreWriter<'a> {
    server: &'a NodeServer,
    shard: ShardId,
    permit: CallPermit,
    pub(crate) state: Arc<ShardState>,
}

impl<'a> RestoreWriter<'a> {
    /// Returns a writer for the restore that runs in `view`. Fails if this node does not serve the shard.
    pub(crate) fn enter(
        server: &'a NodeServer,
        view: &View,
        shard: ShardId,
    ) -> Result<RestoreWriter<'a>, TransferError> {
        let permit = server.cluster.enter(shard).map_err(|_| TransferError::NotServed)?;
        let state =
            server.cluster.restored_state(view, shard, permit.epoch()).ok_or(TransferError::NotServed)?;
        Ok(RestoreWriter { server, shard, permit, state })
    }

    /// Writes the batches, calling `check` before each one, and waits until a quorum has them. After an
    /// error, some batches may have been written.
    pub(crate) async fn write(
        &self,
        batches: impl IntoIterator<Item = WriteBatch>,
        check: impl Fn(&View) -> Result<(), String>,
    ) -> Result<(), TransferError> {
        for batch in batches {
            check_large_rows(self.server.cluster.view().format_level, || batch.large_rows_bytes() > 0)
                .map_err(TransferError::Refused)?;
            loop {
                // The order matters: see the module doc.
                let last = self.state.last_write_position();
                check(&self.server.cluster.view()).map_err(TransferError::Refused)?;
                // Earlier calls may have cached that there are no expiring or large values.
                if let Some(opened) = self.server.router.state_handle(self.shard, &batch.workload) {
                    opened.invalidate();
                }
                match self.state.write_when(&batch, &|newest| newest == last).await {
                    Ok(_) => break,
                    // Another workload wrote on this shard, or the database is behind.
                    Err(ShardWriteError::Conflict | ShardWriteError::Busy(_)) => {
                        tokio::task::yield_now().await
                    }
                    Err(ShardWriteError::NotServed) => return Err(TransferError::NotServed),
                    Err(error) => return Err(TransferError::Failed(error.to_string())),
                }
            }
        }
        self.wait_committed().await
    }

    /// Waits until every write that the reply depends on is committed. Fails if the shard is no longer
    /// served.
    pub(crate) async fn wait_committed(&self) -> Result<(), TransferError> {
        let last: Position = self.state.last_write_position();
        self.state.await_commit(last).await?;
        if self.permit.may_reply() { Ok(()) } else { Err(TransferError::NotServed) }
    }
}

/// Splits encoded rows into size-limited batches of one workload each. Fails on malformed rows and on rows of
/// internal workloads.
pub(crate) fn to_batches(rows: Bytes) -> Result<Vec<WriteBatch>, TransferError> {
    let reject = |error: &dyn std::fmt::Display| TransferError::Refused(error.to_string());
    let mut batches: Vec<WriteBatch> = Vec::new();
    let mut bytes = 0;
    for row in decode_rows(rows).map_err(|error| reject(&error))? {
        let (workload, key) = row.split_key().map_err(|error| reject(&error))?;
        if workload.is_empty() || workload.starts_with(INTERNAL_PREFIX) {
            return Err(TransferError::Refused(format!("invalid workload name {workload:?}")));
        }
        let row_bytes = key.len() + row.value.len();
        let change = Change { key, value: Some(row.value.clone()) };
        match batches.last_mut() {
            Some(batch) if batch.workload == workload && bytes + row_bytes <= BATCH_BYTES => {
                batch.changes.push(change);
                bytes += row_bytes;
            }
            _ => {
                batches.push(batch(workload, vec![change]));
                bytes = row_bytes;
            }
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::shard_file::{StateRow, encode_rows};

    use super::*;

    fn rows(rows: &[(&'static [u8], usize)]) -> Bytes {
        let row = |(key, value): &(&'static [u8], usize)| StateRow {
            key: Bytes::from_static(key),
            value: vec![0; *value].into(),
        };
        encode_rows(&rows.iter().map(row).collect::<Vec<StateRow>>()).unwrap()
    }

    #[test]
    fn batches_split_by_workload_and_size() {
        let rows = rows(&[(b"\x01aX", 1), (b"\x01aY", 1), (b"\x01bX", BATCH_BYTES), (b"\x01bY", 1)]);
        let batches = to_batches(rows).unwrap();
        let batch_sizes: Vec<(&str, usize)> =
            batches.iter().map(|batch| (&batch.workload[..], batch.changes.len())).collect();
        assert_eq!(batch_sizes, [("a", 2), ("b", 1), ("b", 1)]);
    }

    #[test]
    fn rejects_internal_and_malformed_rows() {
        assert!(to_batches(rows(&[(b"\x08.restoremark", 33)])).is_err());
        assert!(to_batches(rows(&[(b"\x09short", 1)])).is_err());
    }
}
