//! Moves the rows of a paused workload from one old shard to its new shards.
//!
//! Unlike in a backup, no message is in flight, and history moves too. The caller reads [`index_ranges`] into
//! [`ShardCopy::index`], then [`keyed_range`] into [`ShardCopy::route`], and then [`record_range`] into
//! [`ShardCopy::stage_record`]. A record whose key is unknown is gathered and spread.
//! Each new shard finally gets its [`shared_rows`] and a [`RecordMerge`].

use std::ops::Range;

use bytes::Bytes;
use shardloom_protocol::reshard::SharedCounters;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;

use super::row_role::RowRole;
use super::split::{ShardIndex, unknown_row};
use crate::erasure::ErasureMarker;
use crate::history::{self, Coverage, Floor};
use crate::key_layout::OUTBOX;
use crate::messages::{Channel, NEXT, SentMessage, decode};
use crate::outbox::has_receiving_shard;
use crate::replies::KINDS;
use crate::replies::reshard::{
    RecordRenumbering, RecordSelection, StagedHeader, staged_header, without_reply,
};
use crate::rows::{AuxiliaryKind, HISTORY_HEADS, RowKind};
use crate::state::StateError;

/// The first byte of a gathered record. No other kind of row is in its namespace, apart from staged records.
const GATHERED: u8 = RowKind::Reply as u8 + 1;

/// A key and its value.
pub type Row = (Bytes, Bytes);

fn kinds(range: Range<u8>) -> Range<Bytes> {
    Bytes::from(vec![range.start])..Bytes::from(vec![range.end])
}

/// Returns the rows that others refer to.
pub fn index_ranges() -> [Range<Bytes>; 3] {
    let auxiliary = |kind: AuxiliaryKind| {
        let prefix = |second: u8| Bytes::from(vec![RowKind::Auxiliary as u8, second]);
        prefix(kind as u8)..prefix(kind as u8 + 1)
    };
    [kinds(KINDS), auxiliary(AuxiliaryKind::PartsManifest), auxiliary(AuxiliaryKind::ErasureMarker)]
}

/// Returns all rows after the idempotency records.
pub fn keyed_range() -> Range<Bytes> {
    kinds(KINDS.end..u8::MAX)
}

/// Returns the idempotency records, both as they are stored and as they are staged.
pub fn record_range() -> Range<Bytes> {
    kinds(RowKind::Reply as u8..RowKind::Reply as u8 + 1)
}

/// The destination of a copied row.
#[derive(Debug, PartialEq, Eq)]
pub enum Destination {
    /// To the shard of this key.
    Key(String, Row),
    /// It stays on its shard, if the workload still uses that.
    Same(Row),
    Dropped,
}

/// An idempotency record on its way to a new shard.
#[derive(Debug)]
pub struct MovedRecord {
    /// The record has only a hash of its key, so the key is unknown unless it has other rows.
    pub key: Option<String>,
    pub row: Row,
}

impl MovedRecord {
    /// Strips the reply. The record still prevents a second execution.
    pub fn strip_reply(&mut self) -> Result<(), StateError> {
        self.row.1 = without_reply(&self.row.0, &self.row.1)?;
        Ok(())
    }

    /// Returns the shard on which all copies of the record meet, and the row that waits there.
    pub fn gather(self, candidates: &[ShardId]) -> Option<(ShardId, Row)> {
        let (key, value) = self.row;
        let hash = u32::from_be_bytes(*key[1..].first_chunk()?) as usize;
        let shard = candidates[hash.checked_rem(candidates.len())?];
        Some((shard, ([&[GATHERED], &key[1..]].concat().into(), value)))
    }
}

/// Returns the records that wait to be spread. Those of one call are adjacent.
pub fn gathered_range() -> Range<Bytes> {
    kinds(GATHERED..GATHERED + 1)
}

/// One old shard's copy of a record whose key is unknown.
#[derive(Debug)]
pub struct GatheredRecord {
    /// The part of the row's key that all copies share.
    pub name: Bytes,
    pub old_shard: ShardId,
    /// The copy with the lowest rank is the one to keep.
    pub rank: StagedHeader,
    /// The row for each shard that the key could move to.
    pub row: Row,
}

impl GatheredRecord {
    pub fn parse(key: &Bytes, value: Bytes) -> Result<GatheredRecord, StateError> {
        let shard = key.last_chunk().ok_or_else(|| StateError::new("a gathered record has no shard"))?;
        Ok(GatheredRecord {
            name: without_shard(key),
            old_shard: ShardId(u32::from_be_bytes(*shard)),
            rank: staged_header(&value)?,
            row: ([&[RowKind::Reply as u8], &key[1..]].concat().into(), value),
        })
    }
}

/// The copy of one old shard.
pub struct ShardCopy<'a> {
    workload: &'a str,
    shard: ShardId,
    /// The ID of the history recording on the new shards.
    coverage_id: u64,
    coverage: Option<Coverage>,
    index: ShardIndex,
    counters: SharedCounters,
    parked_messages: u32,
}

impl<'a> ShardCopy<'a> {
    pub fn new(workload: &'a str, shard: ShardId, coverage_id: u64) -> ShardCopy<'a> {
        let (index, counters) = Default::default();
        ShardCopy { workload, shard, coverage_id, coverage: None, index, counters, parked_messages: 0 }
    }

    pub fn index(&mut self, row: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.index.add_row(self.workload, row, value)
    }

    /// Fails on a row that belongs to no object.
    pub fn route(&mut self, row: Bytes, mut value: Bytes) -> Result<Destination, StateError> {
        if history::is_history_row(&row) {
            return self.route_history(row, value);
        }
        let key = match RowRole::of(&row).ok_or_else(|| unknown_row(self.workload, &row))? {
            RowRole::Keyed(key)
            | RowRole::Inbox(key, _)
            | RowRole::PartsManifest(key)
            | RowRole::Staged(key) => key,
            RowRole::Part(id) if let Some(key) = self.index.parts.get(&id) => key,
            RowRole::ErasureMarker(key) => {
                // Staging strips the replies that the marker covers.
                value = ErasureMarker { next_reply: 0, ..ErasureMarker::decode(&value)? }.encode();
                key
            }
            RowRole::Outgoing => return self.route_message(&row, value),
            RowRole::DeliveryMark => return Ok(Destination::Same((row, value))),
            RowRole::Bookkeeping if row[..] == NEXT => {
                self.counters.next_message = value[..].try_into().map_or(0, u64::from_be_bytes);
                return Ok(Destination::Dropped);
            }
            RowRole::Part(_) | RowRole::Bookkeeping | RowRole::IdempotencyRecord => {
                return Ok(Destination::Dropped);
            }
        }
        .to_owned();
        self.index.records.add_key(&key);
        Ok(Destination::Key(key, (row, value)))
    }

    /// The coverage row sorts before the heads.
    fn route_history(&mut self, row: Bytes, mut value: Bytes) -> Result<Destination, StateError> {
        if row[..] == HISTORY_HEADS {
            let coverage = self.coverage.insert(Coverage::decode(&value)?);
            self.counters.retention_ms = Some(coverage.retention_ms);
            self.counters.history_floor = (coverage.floor.since, coverage.floor.version);
            return Ok(Destination::Dropped);
        }
        if let Some(coverage) = self.coverage.filter(|_| row.starts_with(&HISTORY_HEADS)) {
            value = history::move_head(&value, coverage.id, self.coverage_id)?;
        }
        let key = history::object_of(&row).ok_or_else(|| unknown_row(self.workload, &row))?.to_owned();
        Ok(Destination::Key(key, (row, value)))
    }

    /// Only messages without a receiving shard remain once the workload is drained. Their new names are
    /// unique among all old shards, keep their order, and sort before any name of a later call.
    fn route_message(&mut self, row: &Bytes, value: Bytes) -> Result<Destination, StateError> {
        let (channel, _) = Channel::from_row(row).ok_or_else(|| unknown_row(self.workload, row))?;
        if row[0] != OUTBOX || has_receiving_shard(channel.shard) {
            return Ok(Destination::Dropped);
        }
        let SentMessage { from, .. } = decode(&value)?;
        self.index.records.add_key(&from);
        self.parked_messages += 1;
        let name = MessageName::new(AllRules, Epoch(0), Position(self.shard.0.into()), self.parked_messages);
        Ok(Destination::Key(from, (channel.row(name), value)))
    }

    /// Several old shards can have a record with one name, so the staged row's key ends with the shard.
    pub fn stage_record(&self, row: &[u8], value: &[u8]) -> Result<MovedRecord, StateError> {
        let record = self.index.records.stage(value)?;
        let row = [row, &self.shard.0.to_be_bytes()].concat().into();
        Ok(MovedRecord { key: record.key.map(str::to_owned), row: (row, record.value) })
    }

    pub fn counters(&self) -> SharedCounters {
        self.counters
    }
}

/// Returns the rows with which a new shard continues the counters of all old ones.
pub fn shared_rows(counters: SharedCounters, coverage_id: u64) -> Vec<Row> {
    let SharedCounters { next_message, retention_ms, history_floor: (since, version) } = counters;
    let next =
        (next_message > 0).then(|| (Bytes::from_static(&NEXT), next_message.to_be_bytes().to_vec().into()));
    let coverage = retention_ms.and_then(|retention_ms| {
        let write = Coverage::write(Some(&Coverage {
            id: coverage_id,
            retention_ms,
            floor: Floor { since, version },
        }));
        Some((write.key, write.value?))
    });
    next.into_iter().chain(coverage).collect()
}

/// Selects the staged records that fit on a new shard.
#[derive(Default)]
pub struct RecordMerge(RecordSelection);

/// Converts the selected records to their rows.
pub struct MergedRecords(RecordRenumbering);

fn without_shard(staged_row: &Bytes) -> Bytes {
    staged_row.slice(..staged_row.len().saturating_sub(size_of::<u32>()))
}

impl RecordMerge {
    pub fn add(&mut self, row: &Bytes, value: &[u8]) -> Result<(), StateError> {
        self.0.add(&without_shard(row), value)
    }

    /// Returns the number of records that did not fit.
    pub fn dropped(&self) -> u64 {
        self.0.dropped()
    }

    /// Also returns the rows of the records' counters.
    pub fn finish(self) -> Result<(MergedRecords, Vec<Row>), StateError> {
        self.0.finish().map(|(renumbering, rows)| (MergedRecords(renumbering), rows))
    }
}

impl MergedRecords {
    pub fn rows(&mut self, row: &Bytes, value: &[u8]) -> Result<Vec<Row>, StateError> {
        self.0.rows(&without_shard(row), value)
    }
}
