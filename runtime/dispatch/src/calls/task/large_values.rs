//! Writes the chunks of large values ahead of their call's batch, in batches that leave space in the log for
//! other calls (rule 38).

use std::mem::take;

use shardloom_host::{StateError, StateView};
use shardloom_objects::parts::{PART_BYTES, Parts, SplitBatch, next_batch, split_values, total_bytes};
use shardloom_protocol::call::GuestReply;
use shardloom_sharding::protocol::rules::AllRules;

use super::call::CallContext;
use super::gate::LogEffect;
use super::write::{CallChanges, WriteOrder};
use crate::cluster::state::{ShardWriteError, to_changes};
use crate::cluster::workload_state::StagedBytes;

/// The number of chunks that one batch removes after an overwrite, which equals the number that one batch
/// writes.
const STAGED_REMOVAL_ROWS_MAX: usize = 2;

impl CallContext<'_> {
    /// Writes a call's changes when a value is chunked or needs to be.
    pub(super) async fn write_chunked(
        &self,
        mut changes: CallChanges<'_>,
        reply: &GuestReply,
    ) -> Result<LogEffect, ShardWriteError> {
        let read_row = |key: &[u8]| self.handle.view.get(key);
        let split = split_values(&read_row, take(&mut changes.writes), random_id)?;
        let new_parts: Vec<Parts> = split.values.iter().map(|(parts, _)| *parts).collect();
        if !new_parts.is_empty() {
            self.handle.record_chunks()?;
        }
        let mut staged_bytes = self.handle.view.stage();
        let write_result = async {
            let mut log_effect = LogEffect::Unchanged;
            for batch in split.batches(AllRules) {
                match batch {
                    SplitBatch::Parts(rows) => {
                        let bytes = total_bytes(&rows) as u64;
                        self.submit(to_changes(rows), None, WriteOrder::Any).await?;
                        staged_bytes.add(bytes);
                        self.wait_for_commit(self.handle.state.last_write_position()).await?;
                    }
                    SplitBatch::Call(writes) => {
                        let changes = CallChanges { writes, ..take(&mut changes) };
                        log_effect = self.write_unchunked(changes, reply).await?;
                    }
                }
            }
            Ok(log_effect)
        }
        .await;
        let unused_parts = if write_result.is_ok() { &split.replaced } else { &new_parts };
        self.remove_staged(unused_parts, staged_bytes).await;
        write_result
    }

    /// Deletes chunks that no value refers to. If this fails, the rest are deleted at the start of the next
    /// epoch.
    pub(super) async fn remove_chunks(&self, parts: &[Parts]) {
        self.remove_staged(parts, self.handle.view.stage()).await;
    }

    async fn remove_staged(&self, parts: &[Parts], mut staged_bytes: StagedBytes<'_>) {
        let mut rows = parts.iter().flat_map(Parts::removal);
        // The quota briefly counts the parts of the batch that is being submitted, so keep that batch small.
        let batch_rows = if staged_bytes.is_empty() { usize::MAX } else { STAGED_REMOVAL_ROWS_MAX };
        while let Some(next) = next_batch(&mut rows.by_ref().take(batch_rows)) {
            staged_bytes.subtract((total_bytes(&next) + next.len() * PART_BYTES) as u64);
            if let Err(error) = self.submit(to_changes(next), None, WriteOrder::Any).await {
                tracing::debug!(shard = %self.handle.shard, %error, "failed to delete chunks of a value");
                return;
            }
        }
    }
}

fn random_id() -> Result<[u8; 16], StateError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|error| StateError::new(error.to_string()))?;
    Ok(id)
}
