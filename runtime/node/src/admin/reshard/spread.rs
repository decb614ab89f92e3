//! Copies each idempotency record whose key is unknown to every shard that the key could move to.
//!
//! After one reshard, many old shards have the same record. Their copies first meet on one new shard, which
//! sends on only one, so the work does not grow with the square of the shard count.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use shardloom_objects::quota::metered_bytes;
use shardloom_objects::reshard::live::{GatheredRecord, gathered_range};
use shardloom_objects::reshard::possible_shards;
use shardloom_protocol::peer::TransferError;
use shardloom_protocol::reshard::{CopySummary, ShardSize};
use shardloom_sharding::ids::ShardId;

use super::owners::Owners;
use super::sender::RowSender;
use super::store::{CopyTarget, ServedShard, refused};

pub(super) async fn spread(
    owners: Owners<'_>,
    shard: ShardId,
    is_dry_run: bool,
) -> Result<CopySummary, TransferError> {
    let view = owners.server.cluster.view();
    let target = CopyTarget::new(&view, owners)?;
    let served = ServedShard::enter(owners.server, shard)?;
    let old_layout = view.workloads.get(owners.workload).ok_or(TransferError::NotServed)?.spec.layout();
    let (old, new) = ((old_layout, &*view.pools), (target.reshard.layout.as_ref(), &*view.pools));
    let mut spreader = Spreader {
        namespace: &target.records_namespace,
        sender: (!is_dry_run).then(|| RowSender::new(owners)),
        candidates: Vec::new(),
        copies: BTreeMap::new(),
        summary: CopySummary::default(),
    };
    let (mut range, mut list_of_shard) = (gathered_range(), BTreeMap::new());
    while let Some(page) = served.next_page(&target.records_namespace, &mut range).await? {
        for (key, value) in page {
            let record = GatheredRecord::parse(&key, value).map_err(refused)?;
            let list = *list_of_shard
                .entry(record.old_shard)
                .or_insert_with(|| spreader.intern(possible_shards(old, new, record.old_shard)));
            spreader.add(list, record).await?;
        }
    }
    spreader.send_copies().await?;
    if let Some(sender) = &mut spreader.sender {
        sender.flush().await?;
    }
    served.wait_committed().await?;
    Ok(spreader.summary)
}

struct Spreader<'a> {
    namespace: &'a str,
    /// `None` if the rows are only measured.
    sender: Option<RowSender<'a>>,
    /// The distinct lists of shards that the keys of an old shard can move to.
    candidates: Vec<Vec<ShardId>>,
    /// The best copy of the current record for each of those lists, by its index.
    copies: BTreeMap<usize, GatheredRecord>,
    summary: CopySummary,
}

impl Spreader<'_> {
    fn intern(&mut self, shards: Vec<ShardId>) -> usize {
        self.candidates.iter().position(|known| *known == shards).unwrap_or_else(|| {
            self.candidates.push(shards);
            self.candidates.len() - 1
        })
    }

    async fn add(&mut self, list: usize, record: GatheredRecord) -> Result<(), TransferError> {
        if self.copies.values().any(|copy| copy.name != record.name) {
            self.send_copies().await?;
        }
        match self.copies.entry(list) {
            Entry::Vacant(entry) => _ = entry.insert(record),
            Entry::Occupied(mut entry) if record.rank < entry.get().rank => _ = entry.insert(record),
            Entry::Occupied(_) => {}
        }
        Ok(())
    }

    async fn send_copies(&mut self) -> Result<(), TransferError> {
        for (list, GatheredRecord { row, .. }) in std::mem::take(&mut self.copies) {
            let size = ShardSize {
                metered: metered_bytes(&row.0, &row.1),
                total: (row.0.len() + row.1.len()) as u64,
            };
            self.summary.spread_records += 1;
            for shard in &self.candidates[list] {
                self.summary.bytes += size.total;
                self.summary.new_sizes.entry(*shard).or_default().add(size);
                if let Some(sender) = &mut self.sender {
                    sender.send(*shard, self.namespace, row.clone()).await?;
                }
            }
        }
        Ok(())
    }
}
