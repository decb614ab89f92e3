//! Writes the copied rows on a new shard.
//!
//! Rows go to the workload's next namespace. Idempotency records are renumbered, so they wait in a namespace
//! of their own until all have arrived. Repeating any step writes the same rows again.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use shardloom::cluster::state::{ShardState, ShardWriteError};
use shardloom::view::View;
use shardloom_cluster::shards::serving::CallPermit;
use shardloom_control::admin_operations::{Reshard, ReshardPhase};
use shardloom_control::numbered_namespace;
use shardloom_objects::reshard::live::{RecordMerge, record_range, shared_rows};
use shardloom_objects::rows::next_key;
use shardloom_objects::state::StateError;
use shardloom_protocol::peer::TransferError;
use shardloom_protocol::reshard::{CopySummary, SharedCounters};
use shardloom_protocol::shard_file::{StateRow, encode_rows};
use shardloom_sharding::ids::ShardId;

use super::owners::{Owners, RETRY_DELAY};
use crate::admin::backup::restored_rows::to_batches;
use crate::server::NodeServer;

/// The rows and bytes of one scan, after which other tasks can run.
const PAGE: (usize, usize) = (1_000, 512 << 10);

/// A shard that this node serves, addressed by namespace.
pub(super) struct ServedShard {
    permit: CallPermit,
    pub(super) state: Arc<ShardState>,
}

impl ServedShard {
    pub(super) fn enter(server: &NodeServer, shard: ShardId) -> Result<ServedShard, TransferError> {
        let permit = server.cluster.enter(shard).map_err(|_| TransferError::NotServed)?;
        let state =
            server.cluster.state_by_namespace(shard, permit.epoch()).ok_or(TransferError::NotServed)?;
        Ok(ServedShard { permit, state })
    }

    /// Reads the next rows of a range, and advances its start. Returns `None` at its end.
    pub(super) async fn next_page(
        &self,
        namespace: &str,
        range: &mut Range<Bytes>,
    ) -> Result<Option<Vec<(Bytes, Bytes)>>, TransferError> {
        let rows = self.state.scan(namespace, &range.start, Some(&range.end), PAGE.0, PAGE.1);
        let rows = rows.map_err(|error| TransferError::Failed(error.to_string()))?;
        let Some((last, _)) = rows.last() else { return Ok(None) };
        range.start = next_key(last);
        tokio::task::yield_now().await;
        Ok(Some(rows))
    }

    /// Waits until everything that was read or written here is committed.
    pub(super) async fn wait_committed(&self) -> Result<(), TransferError> {
        self.state.await_commit(self.state.last_write_position()).await?;
        if self.permit.may_reply() { Ok(()) } else { Err(TransferError::NotServed) }
    }
}

/// The namespaces that a copy fills.
pub(super) struct CopyTarget {
    pub(super) reshard: Arc<Reshard>,
    /// The number of the next namespace.
    pub(super) number: u64,
    pub(super) namespace: String,
    pub(super) records_namespace: String,
}

impl CopyTarget {
    /// Fails unless the copy that `owners` belongs to is running.
    pub(super) fn new(view: &View, owners: Owners<'_>) -> Result<CopyTarget, TransferError> {
        match view.reshard_of(owners.workload) {
            Some(reshard)
                if let ReshardPhase::Copying(number) = reshard.phase
                    && number <= owners.index =>
            {
                Ok(CopyTarget {
                    reshard: Arc::clone(reshard),
                    number,
                    namespace: numbered_namespace(owners.workload, number),
                    records_namespace: numbered_namespace(owners.workload, reshard.id),
                })
            }
            _ => Err(TransferError::Refused("the reshard was aborted".into())),
        }
    }
}

pub(super) fn refused(error: impl ToString) -> TransferError {
    TransferError::Refused(error.to_string())
}

pub(super) async fn store(owners: Owners<'_>, shard: ShardId, rows: Bytes) -> Result<(), TransferError> {
    let served = ServedShard::enter(owners.server, shard)?;
    write(owners, &served, rows).await?;
    served.wait_committed().await
}

/// A delayed request must not overwrite what calls have written after the switch, so each batch checks the
/// phase at the moment when it becomes visible.
async fn write(owners: Owners<'_>, served: &ServedShard, rows: Bytes) -> Result<(), TransferError> {
    let target = || CopyTarget::new(&owners.server.cluster.view(), owners);
    for batch in to_batches(rows)? {
        loop {
            target()?;
            match served.state.write_when(&batch, &|_| target().is_ok()).await {
                Ok(_) => break,
                Err(ShardWriteError::Conflict | ShardWriteError::Busy(_)) => {
                    tokio::time::sleep(RETRY_DELAY).await
                }
                Err(ShardWriteError::NotServed) => return Err(TransferError::NotServed),
                Err(error) => return Err(refused(error)),
            }
        }
    }
    Ok(())
}

pub(super) async fn merge(
    owners: Owners<'_>,
    shard: ShardId,
    counters: SharedCounters,
) -> Result<CopySummary, TransferError> {
    let target = CopyTarget::new(&owners.server.cluster.view(), owners)?;
    let served = ServedShard::enter(owners.server, shard)?;
    let write_rows = async |rows: Vec<(Bytes, Bytes)>| {
        let rows = Vec::from_iter(
            rows.into_iter().map(|(key, value)| StateRow::new(&target.namespace, &key, value)),
        );
        write(owners, &served, encode_rows(&rows).map_err(refused)?).await
    };
    let (mut selection, mut range) = (RecordMerge::default(), record_range());
    while let Some(page) = served.next_page(&target.records_namespace, &mut range).await? {
        page.iter().try_for_each(|(row, value)| selection.add(row, value)).map_err(refused)?;
    }
    let dropped_records = selection.dropped();
    let (mut records, mut rows) = selection.finish().map_err(refused)?;
    rows.extend(shared_rows(counters, target.number));
    write_rows(rows).await?;
    let mut range = record_range();
    while let Some(page) = served.next_page(&target.records_namespace, &mut range).await? {
        let rows: Result<Vec<_>, StateError> =
            page.iter().map(|(row, value)| records.rows(row, value)).collect();
        write_rows(rows.map_err(refused)?.concat()).await?;
    }
    served.wait_committed().await?;
    Ok(CopySummary { dropped_records, ..CopySummary::default() })
}
