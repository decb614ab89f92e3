//! The first step of resharding: assigns the rows of each old shard to new shards.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_protocol::layout::Layout;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;

use super::row_role::RowRole;
use super::{KeyMovement, ReshardPlan, RowReader, ShardLookup, possible_shards, split_key};
use crate::erasure::ErasureMarker;
use crate::extract::is_delivered;
use crate::in_flight::{DeliveryMarks, OutgoingMessage};
use crate::key_layout::OUTBOX;
use crate::memory::MemoryState;
use crate::messages::{self, Channel, PENDING, SentMessage, decode};
use crate::outbox::UNROUTABLE;
use crate::parts::{self, PartsId};
use crate::quota::metered_bytes;
use crate::replies::reshard::{RecordAge, RecordIndex, without_reply};
use crate::rows::RowKind;
use crate::staged_restore::staging_area::StagingArea;
use crate::state::StateError;

/// Maximum total bytes of the copies of idempotency records whose key is unknown: about a million copies.
/// Without a limit, every shard could receive the records of all others. The oldest are dropped first.
const COPIES_BYTES_MAX: u64 = 128 << 20;

/// The first number for the in-flight messages of a staged restore that become pending. It sorts after all
/// numbers in an extract.
const RESOLVED_NUMBER_MIN: u64 = u64::MAX / 4 * 3;

/// Receives a staged row and its new shard.
type StagedSink<'a, E> = dyn FnMut(ShardId, StateRow) -> Result<(), E> + 'a;

/// Assigns the rows of a backup to new shards.
pub struct Splitter<'a> {
    plan: &'a ReshardPlan,
    lookup: &'a ShardLookup<'a>,
    marks: &'a DeliveryMarks,
    /// The previous lookup. Consecutive rows usually have the same key, and shard functions are slow.
    last_lookup: Option<(String, String, ShardId)>,
    sizes: BTreeMap<String, ShardSizes>,
    /// By age, and then by arrival.
    copies: BTreeMap<(RecordAge, u64), CopiedRecord>,
    copies_bytes: u64,
    copied_records: u64,
    dropped_records: u64,
}

/// The result of splitting all shards.
#[derive(Debug)]
pub struct SplitSummary {
    /// The fullest shards of each workload that has rows.
    pub fullest: BTreeMap<String, FullestShard>,
    /// The number of idempotency records that exceeded the limit on copies.
    pub dropped_records: u64,
}

/// The largest size of a workload on any shard, as counted for `state_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullestShard {
    pub old_bytes: u64,
    pub new_bytes: u64,
}

/// A staged idempotency record whose key is unknown, and the new shards that the key may be on.
struct CopiedRecord {
    row: StateRow,
    shards: Vec<ShardId>,
}

#[derive(Default)]
struct ShardSizes {
    old: BTreeMap<ShardId, u64>,
    new: BTreeMap<ShardId, u64>,
}

/// The references between a workload's rows on one old shard.
#[derive(Default)]
pub(super) struct ShardIndex {
    pub(super) records: RecordIndex,
    /// The key that each large value belongs to.
    pub(super) parts: BTreeMap<PartsId, String>,
    /// The number of sent messages that have been read.
    outgoing: u64,
    /// The delivery marks.
    marks: MemoryState,
    /// The number of in-flight messages of staged restores that have become pending.
    resolved: u64,
}

impl<'a> Splitter<'a> {
    /// `marks` must cover every channel that has a delivered message in the backup.
    pub fn new(plan: &'a ReshardPlan, lookup: &'a ShardLookup<'a>, marks: &'a DeliveryMarks) -> Splitter<'a> {
        Splitter {
            plan,
            lookup,
            marks,
            last_lookup: None,
            sizes: BTreeMap::new(),
            copies: BTreeMap::new(),
            copies_bytes: 0,
            copied_records: 0,
            dropped_records: 0,
        }
    }

    /// Stages the rows of an old shard, which `read` must produce in key order. Fails if a moved row has no
    /// new shard.
    pub fn split_shard<E: From<StateError>>(
        &mut self,
        shard: ShardId,
        read: &RowReader<'_, E>,
        stage: &mut StagedSink<'_, E>,
    ) -> Result<(), E> {
        let plan = self.plan;
        let mut indexes: BTreeMap<&str, ShardIndex> =
            plan.workloads.keys().map(|name| (name.as_str(), ShardIndex::default())).collect();
        read(&mut |row| {
            let (workload, key) = split_key(&row)?;
            match indexes.get_mut(workload) {
                Some(index) if plan.divides(workload) => Ok(index.add_row(workload, &key, &row.value)?),
                _ => Ok(()),
            }
        })?;
        read(&mut |row| {
            let (workload, key) = split_key(&row)?;
            let Some(index) = indexes.get_mut(workload) else { return Ok(()) };
            let old_bytes = metered_bytes(&key, &row.value);
            let destination = self.route(shard, workload, index, key, row.value.clone())?;
            let sizes = self.sizes.entry(workload.to_owned()).or_default();
            *sizes.old.entry(shard).or_default() += old_bytes;
            let Some((new_shard, key, value)) = destination else { return Ok(()) };
            *sizes.new.entry(new_shard).or_default() += metered_bytes(&key, &value);
            stage(new_shard, StateRow::new(workload, &key, value))
        })
    }

    /// Stages the records whose key is unknown, once all shards are split.
    pub fn finish<E>(self, stage: &mut StagedSink<'_, E>) -> Result<SplitSummary, E> {
        for CopiedRecord { row, shards } in self.copies.into_values() {
            shards.into_iter().try_for_each(|shard| stage(shard, row.clone()))?;
        }
        let max = |sizes: BTreeMap<ShardId, u64>| sizes.into_values().max().unwrap_or(0);
        let fullest = self.sizes.into_iter().map(|(workload, ShardSizes { old, new })| {
            (workload, FullestShard { old_bytes: max(old), new_bytes: max(new) })
        });
        Ok(SplitSummary { fullest: fullest.collect(), dropped_records: self.dropped_records })
    }

    /// Returns a row's new shard, key and value, or `None` if it is not staged now.
    fn route(
        &mut self,
        shard: ShardId,
        workload: &str,
        index: &mut ShardIndex,
        row: Bytes,
        mut value: Bytes,
    ) -> Result<Option<(ShardId, Bytes, Bytes)>, StateError> {
        let new_shard = match RowRole::of(&row) {
            Some(RowRole::Outgoing) => {
                index.outgoing += 1;
                let destination = self.route_message(shard, workload, index.outgoing, &row, &value)?;
                return Ok(destination.map(|(new_shard, row)| (new_shard, row, value)));
            }
            Some(RowRole::DeliveryMark) if self.plan.moves(workload) => {
                let is_used =
                    self.plan.keeps_numbers() && self.possible_shards(workload, None).contains(&shard);
                is_used.then_some(shard)
            }
            _ if !self.plan.divides(workload) => self.plan.whole_shard(workload, shard),
            None => return Err(unknown_row(workload, &row)),
            Some(RowRole::Keyed(key) | RowRole::Inbox(key, _) | RowRole::PartsManifest(key)) => {
                Some(self.shard_of(workload, key)?)
            }
            Some(RowRole::Part(id)) => {
                index.parts.get(&id).map(|key| self.shard_of(workload, key)).transpose()?
            }
            Some(RowRole::ErasureMarker(key)) => {
                // Staging has already stripped the replies that the marker covers.
                value = ErasureMarker { next_reply: 0, ..ErasureMarker::decode(&value)? }.encode();
                Some(self.shard_of(workload, key)?)
            }
            Some(RowRole::Staged(key)) => {
                let new_shard = self.shard_of(workload, key)?;
                return Ok(index.resolve_staged(key, &row)?.map(|row| (new_shard, row, value)));
            }
            Some(RowRole::IdempotencyRecord) => {
                let record = index.records.stage(&value)?;
                value = record.value;
                if record.key.is_none() {
                    let shards = self.possible_shards(workload, Some(shard));
                    let copy = if self.plan.new_pools.are_in_one_pool(&shards) {
                        value.clone()
                    } else {
                        without_reply(&row, &value)?
                    };
                    self.add_copy(record.age, StateRow::new(workload, &row, copy), shards);
                }
                record.key.map(|key| self.shard_of(workload, key)).transpose()?
            }
            Some(RowRole::Bookkeeping | RowRole::DeliveryMark) => None,
        };
        Ok(new_shard.map(|new_shard| (new_shard, row, value)))
    }

    /// Returns the new shard and row key of the `ordinal`th sent message on an old shard, or `None` if its
    /// receiver has already accepted it.
    fn route_message(
        &mut self,
        shard: ShardId,
        sender: &str,
        ordinal: u64,
        row: &Bytes,
        value: &[u8],
    ) -> Result<Option<(ShardId, Bytes)>, StateError> {
        let plan = self.plan;
        let (channel, _) = Channel::from_row(row).ok_or_else(|| unknown_row(sender, row))?;
        let receiver = channel.workload;
        // A receiver that keeps running may have accepted the message since the backup, and recognizes it
        // only by its old channel and name.
        let has_live_mark = plan.is_same_cluster && !plan.workloads.contains_key(receiver);
        if has_live_mark || !(plan.moves(sender) || plan.moves(receiver)) {
            return Ok(plan.whole_shard(sender, shard).map(|shard| (shard, row.clone())));
        }
        // The new channel has no mark that could filter a duplicate.
        if OutgoingMessage::parse(shard, sender, row).is_some_and(|message| self.marks.is_delivered(&message))
        {
            return Ok(None);
        }
        let message = decode::<SentMessage>(value).ok();
        let from = match &message {
            Some(message) if plan.divides(sender) => self.shard_of(sender, &message.from)?,
            _ => plan.whole_shard(sender, shard).unwrap_or(ShardId(0)),
        };
        // The sender's owner retries the lookup for an unroutable message.
        let to = message.and_then(|message| (self.lookup)(receiver, &message.to).ok()).unwrap_or(UNROUTABLE);
        // The name is unique in the backup, and keeps the old channel's order: retained messages first.
        let group = 2 * u64::from(shard.0) + u64::from(row[0] == OUTBOX);
        let name = MessageName::new(AllRules, Epoch(group), Position(ordinal), 0);
        Ok(Some((from, Channel { workload: receiver, shard: to, origin: plan.origin }.row(name))))
    }

    fn shard_of(&mut self, workload: &str, key: &str) -> Result<ShardId, StateError> {
        if let Some((last_workload, last_key, shard)) = &self.last_lookup
            && last_workload == workload
            && last_key == key
        {
            return Ok(*shard);
        }
        let shard = (self.lookup)(workload, key)?;
        self.last_lookup = Some((workload.to_owned(), key.to_owned(), shard));
        Ok(shard)
    }

    /// Returns the new shards that the keys of an old shard, or of any, can move to.
    fn possible_shards(&self, workload: &str, shard: Option<ShardId>) -> Vec<ShardId> {
        let ReshardPlan { old_pools, new_pools, workloads, .. } = self.plan;
        let Some(KeyMovement::ByKey { old, new }) = workloads.get(workload) else { return Vec::new() };
        match shard {
            Some(shard) => {
                possible_shards((Layout::as_ref(old), old_pools), (Layout::as_ref(new), new_pools), shard)
            }
            None => new.pools.shards(new_pools),
        }
    }

    fn add_copy(&mut self, age: RecordAge, row: StateRow, shards: Vec<ShardId>) {
        // The copy that waits in memory counts too.
        let cost = |CopiedRecord { row, shards }: &CopiedRecord| {
            (row.key.len() + row.value.len()) as u64 * (shards.len() as u64 + 1)
        };
        let copy = CopiedRecord { row, shards };
        self.copies_bytes += cost(&copy);
        self.copied_records += 1;
        self.copies.insert((age, self.copied_records), copy);
        while self.copies_bytes > COPIES_BYTES_MAX
            && let Some((_, oldest)) = self.copies.pop_last()
        {
            self.copies_bytes -= cost(&oldest);
            self.dropped_records += 1;
        }
    }
}

impl ShardIndex {
    pub(super) fn add_row(&mut self, workload: &str, row: &[u8], value: &[u8]) -> Result<(), StateError> {
        let role = RowRole::of(row).ok_or_else(|| unknown_row(workload, row))?;
        self.records.add_row(row, value)?;
        if let Some(key) = role.key() {
            self.records.add_key(key);
        }
        match role {
            RowRole::PartsManifest(key) => {
                drop(self.parts.insert(parts::id_in_manifest(value)?, key.to_owned()))
            }
            RowRole::ErasureMarker(key) => {
                self.records.add_erasure(key, ErasureMarker::decode(value)?.next_reply)
            }
            RowRole::Outgoing => {
                if let Ok(message) = decode::<SentMessage>(value) {
                    self.records.add_key(&message.from);
                }
            }
            RowRole::DeliveryMark => {
                self.marks.0.insert(Bytes::copy_from_slice(row), Bytes::copy_from_slice(value));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the new key of a row of a staged restore, or `None` to drop it. The switch would compare an
    /// in-flight message with a delivery mark that the new shard lacks, so that comparison happens here.
    fn resolve_staged(&mut self, key: &str, row: &Bytes) -> Result<Option<Bytes>, StateError> {
        let area = StagingArea::new(key);
        match area.parse_row(row).filter(|row| RowKind::from_row(row) == Some(RowKind::MessageMark)) {
            None => Ok(Some(row.clone())),
            Some(message) if is_delivered(&self.marks, &message)? => {
                self.resolved += 1;
                Ok(Some(area.row(&messages::row(PENDING, key, RESOLVED_NUMBER_MIN + self.resolved))))
            }
            Some(_) => Ok(None),
        }
    }
}

pub(super) fn unknown_row(workload: &str, row: &[u8]) -> StateError {
    StateError::new(format!(
        "the row \"{}\" of {workload} belongs to no object. If a newer release wrote the backup, restore it with \
         that release",
        row.escape_ascii()
    ))
}
