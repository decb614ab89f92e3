//! Sends rows to the owners of their new shards, in batches.

use std::collections::BTreeMap;

use futures::future::join_all;
use shardloom_objects::reshard::live::Row;
use shardloom_protocol::peer::TransferError;
use shardloom_protocol::reshard::ReshardStep;
use shardloom_protocol::shard_file::{StateRow, encode_rows};
use shardloom_sharding::ids::ShardId;
use tokio::time::{Instant, sleep};

use super::STALL_TIMEOUT;
use super::owners::{Owners, RETRY_DELAY, group_by_owner};
use super::store::{CopyTarget, refused};

/// The bytes of rows that are sent together. With one more large message, they fit in a peer request.
const BUFFER_BYTES_MAX: usize = 2 << 20;

pub(super) struct RowSender<'a> {
    owners: Owners<'a>,
    buffers: BTreeMap<ShardId, Vec<StateRow>>,
    buffered_bytes: usize,
}

impl<'a> RowSender<'a> {
    pub(super) fn new(owners: Owners<'a>) -> RowSender<'a> {
        RowSender { owners, buffers: BTreeMap::new(), buffered_bytes: 0 }
    }

    pub(super) async fn send(
        &mut self,
        shard: ShardId,
        namespace: &str,
        row: Row,
    ) -> Result<(), TransferError> {
        let row = StateRow::new(namespace, &row.0, row.1);
        self.buffered_bytes += row.key.len() + row.value.len() + size_of::<u64>();
        self.buffers.entry(shard).or_default().push(row);
        if self.buffered_bytes < BUFFER_BYTES_MAX { Ok(()) } else { self.flush().await }
    }

    /// Sends the buffered rows, and waits until their shards have committed them.
    pub(super) async fn flush(&mut self) -> Result<(), TransferError> {
        let mut unsent = BTreeMap::new();
        for (shard, rows) in std::mem::take(&mut self.buffers) {
            unsent.insert(shard, encode_rows(&rows).map_err(refused)?);
        }
        self.buffered_bytes = 0;
        let deadline = Instant::now() + STALL_TIMEOUT;
        loop {
            let view = self.owners.server.cluster.view();
            if !unsent.is_empty() {
                CopyTarget::new(&view, self.owners)?;
            }
            let requests =
                group_by_owner(&view, unsent.keys().copied()).into_iter().map(|(owner, shards)| {
                    let rows = shards.iter().map(|shard| unsent[shard].clone()).collect();
                    self.owners.request(owner, shards, ReshardStep::Store(rows))
                });
            for (shard, result) in join_all(Vec::from_iter(requests)).await.into_iter().flatten() {
                match result {
                    Ok(_) => drop(unsent.remove(&shard)),
                    Err(refusal @ TransferError::Refused(_)) => return Err(refusal),
                    Err(_) => {}
                }
            }
            let Some(shard) = unsent.keys().next() else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(refused(format!("the new shard {shard} is unavailable")));
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
