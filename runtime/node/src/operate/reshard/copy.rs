//! Reads a workload's rows on an old shard, and sends them to the owners of their new shards. The rows pass
//! through no other node, and through no other disk.

use std::collections::BTreeMap;

use futures::future::join_all;
use shardloom_objects::history::is_history_row;
use shardloom_objects::object::object_of;
use shardloom_objects::quota::metered_bytes;
use shardloom_objects::reshard::live::{self, Destination, MovedRecord, Row, ShardCopy};
use shardloom_objects::reshard::possible_shards;
use shardloom_protocol::layout::Layout;
use shardloom_protocol::peer::TransferError;
use shardloom_protocol::reshard::{CopySummary, ReshardStep, ShardSize};
use shardloom_protocol::shard_file::{StateRow, encode_rows};
use shardloom_sharding::ids::ShardId;
use tokio::time::{Instant, sleep};

use super::STALL_TIMEOUT;
use super::owners::{Owners, RETRY_DELAY, group_by_owner};
use super::store::{CopyTarget, ServedShard, refused};
use crate::calls::lookup::{ShardLookupError, shard_by_layout};
use crate::view::View;

/// The bytes of rows that are sent together. With one more large message, they fit in a peer request.
const BUFFER_BYTES_MAX: usize = 2 << 20;

/// Maximum bytes of one old shard's idempotency records that are copied to several shards, because their
/// key is unknown: about a million copies.
const RECORD_COPIES_BYTES_MAX: u64 = 128 << 20;
/// The part of that limit within which the copies include their replies. The rest is for the evidence of
/// execution alone.
const REPLY_COPIES_BYTES_MAX: u64 = RECORD_COPIES_BYTES_MAX / 2;

/// Reads the rows as a copy under `layout` would, and writes nothing.
pub(super) async fn measure(
    owners: Owners<'_>,
    shard: ShardId,
    layout: &Layout,
) -> Result<CopySummary, TransferError> {
    let view = owners.server.cluster.view();
    Copier::new(owners, &view, shard, layout, None).run().await
}

pub(super) async fn copy(owners: Owners<'_>, shard: ShardId) -> Result<CopySummary, TransferError> {
    let view = owners.server.cluster.view();
    let target = CopyTarget::new(&view, owners)?;
    Copier::new(owners, &view, shard, &target.reshard.layout, Some(&target)).run().await
}

struct Copier<'a> {
    owners: Owners<'a>,
    view: &'a View,
    shard: ShardId,
    layout: &'a Layout,
    /// `None` if the rows are only measured.
    target: Option<&'a CopyTarget>,
    /// Consecutive rows usually have the same key, and components are slow.
    last_lookup: Option<(String, ShardId)>,
    buffers: BTreeMap<ShardId, Vec<StateRow>>,
    buffered_bytes: usize,
    summary: CopySummary,
}

impl<'a> Copier<'a> {
    fn new(
        owners: Owners<'a>,
        view: &'a View,
        shard: ShardId,
        layout: &'a Layout,
        target: Option<&'a CopyTarget>,
    ) -> Copier<'a> {
        let (buffers, summary) = Default::default();
        Copier { owners, view, shard, layout, target, last_lookup: None, buffers, buffered_bytes: 0, summary }
    }

    async fn run(mut self) -> Result<CopySummary, TransferError> {
        let (served, name) = (ServedShard::enter(self.owners.server, self.shard)?, self.owners.workload);
        // A repeated copy must find the same rows, so none may be lost with this owner.
        served.wait_committed().await?;
        let namespace = self.view.erasures.namespace(name);
        let mut copy = ShardCopy::new(name, self.shard, self.target.map_or(0, |target| target.number));
        for mut range in live::index_ranges() {
            while let Some(page) = served.next_page(&namespace, &mut range).await? {
                page.iter().try_for_each(|(row, value)| copy.index(row, value)).map_err(refused)?;
            }
        }
        let is_still_used = self.layout.pools.shards(&self.view.pools).binary_search(&self.shard).is_ok();
        let (mut range, mut last_object) = (live::keyed_range(), None);
        while let Some(page) = served.next_page(&namespace, &mut range).await? {
            for (row, value) in page {
                let (shard, row) = match copy.route(row, value).map_err(refused)? {
                    Destination::Key(key, row) => {
                        let shard = self.locate(&key).await?;
                        if object_of(&row.0).is_some() && last_object.as_ref() != Some(&key) {
                            self.summary.objects += 1;
                            self.summary.moved_objects += u64::from(shard != self.shard);
                            last_object = Some(key);
                        }
                        (shard, row)
                    }
                    Destination::Same(row) if is_still_used => (self.shard, row),
                    Destination::Same(_) | Destination::Dropped => continue,
                };
                self.add(shard, row, |target| &target.namespace).await?;
            }
        }
        let (mut range, mut copies_bytes) = (live::record_range(), 0);
        while let Some(page) = served.next_page(&namespace, &mut range).await? {
            for (row, value) in page {
                self.add_record(copy.stage_record(&row, &value).map_err(refused)?, &mut copies_bytes).await?;
            }
        }
        self.flush().await?;
        served.wait_committed().await?;
        Ok(CopySummary { counters: copy.counters(), ..self.summary })
    }

    async fn locate(&mut self, key: &str) -> Result<ShardId, TransferError> {
        if let Some((_, shard)) = self.last_lookup.as_ref().filter(|(last, _)| last == key) {
            return Ok(*shard);
        }
        let shard =
            match shard_by_layout(&self.owners.server.guests, self.view, self.layout.as_ref(), key).await {
                Ok(shard) => shard,
                Err(ShardLookupError::NotLoaded(reason)) => return Err(TransferError::Failed(reason)),
                Err(ShardLookupError::FunctionFailed(reason)) => {
                    return Err(refused(format!("the new layout has no shard for key {key:?}: {reason}")));
                }
            };
        self.last_lookup = Some((key.to_owned(), shard));
        Ok(shard)
    }

    /// A record whose key is unknown goes to every shard that the key could move to. If those are in
    /// several pools, it loses its reply.
    async fn add_record(&mut self, record: MovedRecord, copies_bytes: &mut u64) -> Result<(), TransferError> {
        if let Some(key) = &record.key {
            let shard = self.locate(key).await?;
            return self.add(shard, record.row, |target| &target.records_namespace).await;
        }
        let (pools, own_shard) = (&self.view.pools, self.shard);
        let old =
            self.view.workloads.get(self.owners.workload).ok_or(TransferError::NotServed)?.spec.layout();
        let shards = possible_shards((old, pools), (self.layout.as_ref(), pools), own_shard);
        let total_with = |row: &Row| *copies_bytes + (shards.len() * (row.0.len() + row.1.len())) as u64;
        let keeps_reply = pools.are_in_one_pool(&shards) && total_with(&record.row) <= REPLY_COPIES_BYTES_MAX;
        let row = if keeps_reply { record.row } else { record.without_reply().map_err(refused)? };
        let total = total_with(&row);
        if total > RECORD_COPIES_BYTES_MAX {
            self.summary.dropped_records += 1;
            return Ok(());
        }
        *copies_bytes = total;
        for shard in shards {
            self.add(shard, row.clone(), |target| &target.records_namespace).await?;
        }
        Ok(())
    }

    async fn add(
        &mut self,
        shard: ShardId,
        row: Row,
        namespace: fn(&CopyTarget) -> &String,
    ) -> Result<(), TransferError> {
        let (row, value) = row;
        let bytes = row.len() + value.len();
        let metered = if is_history_row(&row) { 0 } else { metered_bytes(&row, &value) };
        self.summary.bytes += bytes as u64;
        self.summary.moved_bytes += if shard == self.shard { 0 } else { bytes as u64 };
        self.summary.fullest_old_bytes += metered;
        self.summary.new_sizes.entry(shard).or_default().add(ShardSize { metered, total: bytes as u64 });
        let Some(target) = self.target else { return Ok(()) };
        let row = StateRow::new(namespace(target), &row, value);
        self.buffered_bytes += row.key.len() + row.value.len() + size_of::<u64>();
        self.buffers.entry(shard).or_default().push(row);
        if self.buffered_bytes < BUFFER_BYTES_MAX { Ok(()) } else { self.flush().await }
    }

    /// Sends the buffered rows, and waits until their shards have committed them.
    async fn flush(&mut self) -> Result<(), TransferError> {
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
