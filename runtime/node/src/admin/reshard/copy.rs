//! Reads a workload's rows on an old shard, and sends them to the owners of their new shards. The rows pass
//! through no other node, and through no other disk.

use shardloom::calls::lookup::{ShardLookupError, shard_by_layout};
use shardloom::view::View;
use shardloom_objects::history::is_history_row;
use shardloom_objects::object::object_of;
use shardloom_objects::quota::metered_bytes;
use shardloom_objects::reshard::live::{self, Destination, MovedRecord, Row, ShardCopy};
use shardloom_objects::reshard::possible_shards;
use shardloom_protocol::layout::Layout;
use shardloom_protocol::peer::TransferError;
use shardloom_protocol::reshard::{CopySummary, ShardSize};
use shardloom_sharding::ids::ShardId;

use super::owners::Owners;
use super::sender::RowSender;
use super::store::{CopyTarget, ServedShard, refused};

/// Maximum size of all copies of one reply whose key is unknown. That is the largest reply on 32 shards.
const REPLY_COPIES_BYTES_MAX: usize = 1 << 20;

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
    /// Whether the shard's keys could move to several pools.
    spans_pools: bool,
    sender: RowSender<'a>,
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
        let (sender, summary) = (RowSender::new(owners), CopySummary::default());
        Copier { owners, view, shard, layout, target, last_lookup: None, spans_pools: true, sender, summary }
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
                            self.count_object(shard);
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
        let pools = &*self.view.pools;
        let old = self.view.workloads.get(name).ok_or(TransferError::NotServed)?.spec.layout();
        let candidates = possible_shards((old, pools), (self.layout.as_ref(), pools), self.shard);
        self.spans_pools = !pools.are_in_one_pool(&candidates);
        let mut range = live::record_range();
        while let Some(page) = served.next_page(&namespace, &mut range).await? {
            for (row, value) in page {
                self.add_record(copy.stage_record(&row, &value).map_err(refused)?, &candidates).await?;
            }
        }
        self.sender.flush().await?;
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

    /// A record whose key is unknown is [spread](super::spread) over `candidates`. If those are in several
    /// pools, it loses its reply.
    async fn add_record(
        &mut self,
        mut record: MovedRecord,
        candidates: &[ShardId],
    ) -> Result<(), TransferError> {
        let only_shard = match (&record.key, candidates) {
            (Some(key), _) => Some(self.locate(key).await?),
            (None, [shard]) => Some(*shard),
            (None, _) => None,
        };
        if let Some(shard) = only_shard {
            return self.add(shard, record.row, |target| &target.records_namespace).await;
        }
        if self.spans_pools || record.row.1.len() * candidates.len() > REPLY_COPIES_BYTES_MAX {
            record.strip_reply().map_err(refused)?;
        }
        let (shard, row) = record.gather(candidates).ok_or_else(|| refused("the new layout has no shard"))?;
        self.summary.bytes += (row.0.len() + row.1.len()) as u64;
        self.summary.gathering_shards.insert(shard);
        let Some(target) = self.target else { return Ok(()) };
        self.sender.send(shard, &target.records_namespace, row).await
    }

    async fn add(
        &mut self,
        shard: ShardId,
        row: Row,
        namespace: fn(&CopyTarget) -> &String,
    ) -> Result<(), TransferError> {
        let bytes = (row.0.len() + row.1.len()) as u64;
        let metered = if is_history_row(&row.0) { 0 } else { metered_bytes(&row.0, &row.1) };
        self.summary.bytes += bytes;
        self.summary.moved_bytes += if shard == self.shard { 0 } else { bytes };
        self.summary.fullest_old_bytes += metered;
        self.summary.new_sizes.entry(shard).or_default().add(ShardSize { metered, total: bytes });
        let Some(target) = self.target else { return Ok(()) };
        self.sender.send(shard, namespace(target), row).await
    }

    fn count_object(&mut self, new_shard: ShardId) {
        self.summary.objects += 1;
        self.summary.moved_objects += u64::from(new_shard != self.shard);
        let pools = [self.shard, new_shard].map(|shard| self.view.pool_name(shard));
        if pools[0] != pools[1] {
            *self.summary.pool_moves.entry(pools.map(str::to_owned)).or_default() += 1;
        }
    }
}
