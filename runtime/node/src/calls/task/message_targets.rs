//! Finds the destination shards of the messages that a call sends.

use shardloom_host::Write;
use shardloom_objects::messages::{SentMessage, decode};
use shardloom_objects::outbox::staged_message;
use shardloom_sharding::ids::ShardId;

use super::TaskContext;
use crate::calls::key_to_shard::shard_of;
use crate::cluster::state::ShardWriteError;

/// Returns the destination shard of each message in a call's writes, in write order.
pub(super) async fn target_shards(
    context: &TaskContext,
    writes: &[Write],
) -> Result<Vec<ShardId>, ShardWriteError> {
    let mut shards = Vec::new();
    for (staged, row) in writes.iter().filter_map(staged_message) {
        let view = context.cluster.view();
        // On a retry, `send` itself reports the error.
        let undeployed =
            || ShardWriteError::Busy(format!("{} was undeployed during the call", staged.workload));
        let workload = view.workloads.get(staged.workload).ok_or_else(undeployed)?;
        let sent: SentMessage = decode(row)?;
        let shard = shard_of(&context.guests, &view, workload, &sent.to).await;
        shards.push(
            shard.map_err(|error| ShardWriteError::NoReceiver(format!("{}: {error}", staged.workload)))?,
        );
    }
    Ok(shards)
}
