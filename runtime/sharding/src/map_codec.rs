//! The encoding of the shard map and of a proposal's changes, for the control log and its snapshots.
//!
//! Random IDs are stored once, in a table, and shards refer to them with as few bits as the table's length
//! needs. Numbers that are close together (epochs, gaps between shards) are stored as their minimum plus
//! bit-packed offsets. Everything is little-endian. A *varint* has seven bits per byte, lowest first, with
//! the top bit set in all bytes but the last.
//!
//! ```text
//! map      "SLmp"  magic                     changes  "SLch"  magic
//!          u8      format version: 1                  u8      format version: 1
//!          varint  shard count                        varint  change count
//!          table   of replicas                        table   of replicas
//!          numbers epoch of each shard                numbers shard of each change, minus its list index
//!          rows    one per shard                      numbers base of each change
//!          u32     CRC-32 of the above                rows    one per change
//!                                                     u32     CRC-32 of the above
//!
//! table    varint  length, n                 numbers  varint  the minimum, m
//!          n x     u64 node, u64 disk                 u8      b, the bit width of the maximum minus m
//!                  in ascending order                 bits    number - m, in b bits each
//!
//! rows     u8      c, the number of columns: the owner and the others
//!          bits    c table indices per row, each with the bit width of n: the owner's replica (n for no
//!                  owner), then the others in ascending order, padded with n to c columns
//!
//! bits     fields are packed from the lowest bit of a 64-bit word to the highest, and continue in the next
//!          word; unused bits of the last word are 0
//! ```
//!
//! Equal maps have equal bytes. The decoder trusts nothing: it checks lengths against the input before it
//! allocates, and rejects invalid contents even if the checksum matches.

mod bits;
mod columns;
mod frame;

use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::change::Change;
use crate::ids::{Epoch, Replica, ShardId};
use crate::map::{
    AssignError, MAP_SHARDS_MAX, MapRow, REPLICAS_MAX, ShardCounts, ShardMap, Slot, canonical_order,
};
use columns::{COLUMNS_MAX, NumberReader, ReplicaIndexer, RowReader};
use frame::{FrameKind, FrameReader, FrameWriter};

/// The bytes are not a valid map or list of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is truncated or has trailing bytes.
    #[error("the data is truncated or has trailing bytes (length {bytes})")]
    Length {
        /// The length of the input.
        bytes: usize,
    },
    /// The magic number is wrong.
    #[error("not a shard map or a list of its changes")]
    Magic,
    /// The format version is not supported.
    #[error("format version {version} is not supported by this release")]
    Version { version: u8 },
    /// The input is corrupt.
    #[error("the checksum does not match")]
    Checksum,
    /// The checksum matches, but the contents are invalid.
    #[error("invalid contents: {what}")]
    Invalid { what: &'static str },
}

pub fn encode_map(map: &ShardMap) -> Vec<u8> {
    let (table, indices) = map.table().sorted();
    let mut epochs = (u64::MAX, 0);
    let mut columns = 0;
    for row in map.rows() {
        epochs = (epochs.0.min(row.epoch.0), epochs.1.max(row.epoch.0));
        columns = columns.max(columns_of(row));
    }
    let mut writer = FrameWriter::new(FrameKind::Map);
    writer.varint(map.rows().len() as u64);
    writer.table(&table);
    writer.numbers(epochs.0..=epochs.1, map.rows().iter().map(|row| row.epoch.0));
    let none_index = table.len() as u16;
    match columns {
        0 => write_rows::<0>(&mut writer, map.rows(), &indices, none_index),
        1 => write_rows::<1>(&mut writer, map.rows(), &indices, none_index),
        2 => write_rows::<2>(&mut writer, map.rows(), &indices, none_index),
        3 => write_rows::<3>(&mut writer, map.rows(), &indices, none_index),
        4 => write_rows::<4>(&mut writer, map.rows(), &indices, none_index),
        5 => write_rows::<5>(&mut writer, map.rows(), &indices, none_index),
        _ => write_rows::<COLUMNS_MAX>(&mut writer, map.rows(), &indices, none_index),
    }
    writer.finish()
}

fn write_rows<const C: usize>(writer: &mut FrameWriter, rows: &[MapRow], indices: &[u16], none_index: u16) {
    let index = |slot: Slot| indices.get(slot.index()).copied().unwrap_or(none_index);
    let columns = |row: &MapRow| {
        if row.owner != Slot::NONE || row.replica_count == 0 {
            std::array::from_fn(|column| row.replicas.get(column).map_or(none_index, |slot| index(*slot)))
        } else {
            // Without an owner, the replicas start at the second column.
            let slot = |column: usize| column.checked_sub(1).and_then(|at| row.replicas.get(at));
            std::array::from_fn::<u16, C, _>(|column| slot(column).map_or(none_index, |slot| index(*slot)))
        }
    };
    writer.rows(usize::from(none_index), rows.iter().map(columns));
}

/// Returns the number of columns that a row needs: one more than its replicas if it has no owner.
fn columns_of(row: &MapRow) -> usize {
    let ownerless = row.owner == Slot::NONE && row.replica_count > 0;
    usize::from(row.replica_count) + usize::from(ownerless)
}

pub fn decode_map(bytes: &[u8]) -> Result<ShardMap, CodecError> {
    let mut reader = FrameReader::open(FrameKind::Map, bytes)?;
    let shard_count = reader.count(MAP_SHARDS_MAX as usize, "too many shards")?;
    let table = reader.table()?;
    let epochs = reader.numbers(shard_count)?;
    let (columns, packed_rows) = reader.rows(table.len(), shard_count)?;
    reader.finish()?;
    match columns {
        0 => read_map::<0>(shard_count, epochs, packed_rows, &table),
        1 => read_map::<1>(shard_count, epochs, packed_rows, &table),
        2 => read_map::<2>(shard_count, epochs, packed_rows, &table),
        3 => read_map::<3>(shard_count, epochs, packed_rows, &table),
        4 => read_map::<4>(shard_count, epochs, packed_rows, &table),
        5 => read_map::<5>(shard_count, epochs, packed_rows, &table),
        _ => read_map::<COLUMNS_MAX>(shard_count, epochs, packed_rows, &table),
    }
}

fn read_map<const C: usize>(
    shard_count: usize,
    epochs: NumberReader<'_>,
    packed_rows: &[u8],
    table: &[Replica],
) -> Result<ShardMap, CodecError> {
    let packed_rows = RowReader::<C>::new(table, shard_count, packed_rows);
    let rows = if packed_rows.all_full() && epochs.all_fit() {
        decode_full_rows(&packed_rows, &epochs)
    } else {
        decode_checked_rows(shard_count, &packed_rows, &epochs)?
    };
    let mut shard_counts = vec![ShardCounts::default(); table.len()];
    for row in &rows {
        if let Some(shard_counts) = shard_counts.get_mut(row.owner.index()) {
            shard_counts.owned += 1;
        }
        for slot in row.slots() {
            shard_counts[slot.index()].held += 1;
        }
    }
    if shard_counts.iter().any(|shard_counts| shard_counts.held == 0) {
        return Err(CodecError::Invalid { what: "unused entry in the replica table" });
    }
    Ok(ShardMap::from_parts(rows, table, &shard_counts))
}

/// The fast path, for when every row has an owner and fills all columns, so that no per-row checks are
/// needed.
fn decode_full_rows<const C: usize>(row_reader: &RowReader<C>, epochs: &NumberReader<'_>) -> Vec<MapRow> {
    let row = |(row_index, indices): (usize, &[u16; C])| MapRow {
        epoch: Epoch(epochs.at_unchecked(row_index)),
        replicas: std::array::from_fn(|column| indices.get(column).map_or(Slot::NONE, |index| Slot(*index))),
        owner: indices.first().map_or(Slot::NONE, |index| Slot(*index)),
        replica_count: C as u8,
    };
    let mut rows = Vec::with_capacity(row_reader.len());
    rows.extend(row_reader.raw_rows().enumerate().map(row));
    rows
}

fn decode_checked_rows<const C: usize>(
    shard_count: usize,
    row_reader: &RowReader<C>,
    epochs: &NumberReader<'_>,
) -> Result<Vec<MapRow>, CodecError> {
    let mut rows = vec![MapRow::UNSET; shard_count];
    for (index, row) in rows.iter_mut().enumerate() {
        let (Some(epoch), Some(shape)) = (epochs.at(index), row_reader.row(index, &mut row.replicas)) else {
            return Err(CodecError::Invalid { what: "malformed owners, replicas or epochs" });
        };
        row.epoch = Epoch(epoch);
        row.replica_count = shape.count;
        if shape.owned {
            row.owner = row.replicas[0];
        }
    }
    Ok(rows)
}

/// Encodes the changes of one proposal in ascending order of shards. Fails if a change would be invalid in
/// any map.
pub fn encode_changes(changes: &[Change]) -> Result<Vec<u8>, AssignError> {
    let mut sorted_changes: Vec<&Change> = changes.iter().collect();
    sorted_changes.sort_by_key(|change| change.shard);
    check(&sorted_changes)?;
    let mut indexer = ReplicaIndexer::default();
    for change in &sorted_changes {
        change.replicas.iter().for_each(|replica| indexer.add(*replica));
    }
    let table = indexer.sorted();
    let mut rows = Vec::with_capacity(sorted_changes.len());
    for change in &sorted_changes {
        let mut ordered_replicas = [Replica::default(); REPLICAS_MAX];
        let ordered_replicas =
            canonical_order(change.shard, Some(change.owner), &change.replicas, &mut ordered_replicas)?;
        let mut row = [table.len() as u16; REPLICAS_MAX];
        row.iter_mut().zip(ordered_replicas).for_each(|(index, replica)| *index = indexer.index_of(*replica));
        rows.push(row);
    }

    let shard_offset = |(index, change): (usize, &&Change)| u64::from(change.shard.0) - index as u64;
    let mut writer = FrameWriter::new(FrameKind::Changes);
    writer.varint(sorted_changes.len() as u64);
    writer.table(&table);
    writer.numbers(
        min_max(sorted_changes.iter().enumerate().map(shard_offset)),
        sorted_changes.iter().enumerate().map(shard_offset),
    );
    let bases = sorted_changes.iter().map(|change| change.base.0);
    writer.numbers(min_max(bases.clone()), bases);
    let columns = sorted_changes.iter().map(|change| change.replicas.len()).max().unwrap_or(0);
    match columns {
        0..=1 => writer.rows(table.len(), rows.iter().map(first_columns::<1>)),
        2 => writer.rows(table.len(), rows.iter().map(first_columns::<2>)),
        3 => writer.rows(table.len(), rows.iter().map(first_columns::<3>)),
        4 => writer.rows(table.len(), rows.iter().map(first_columns::<4>)),
        _ => writer.rows(table.len(), rows.iter().map(first_columns::<5>)),
    }
    Ok(writer.finish())
}

fn first_columns<const C: usize>(row: &[u16; REPLICAS_MAX]) -> [u16; C] {
    std::array::from_fn(|column| row[column])
}

fn min_max(numbers: impl Iterator<Item = u64>) -> RangeInclusive<u64> {
    let (min, max) = numbers.fold((u64::MAX, 0), |(min, max), number| (min.min(number), max.max(number)));
    min..=max
}

/// Checks the constraints across changes. Each individual change is checked when it is encoded.
fn check(sorted_changes: &[&Change]) -> Result<(), AssignError> {
    if let Some(duplicate) = sorted_changes.windows(2).find(|pair| pair[0].shard == pair[1].shard) {
        return Err(AssignError::ShardTwice { shard: duplicate[0].shard });
    }
    match sorted_changes.last() {
        Some(last) if last.shard.0 >= MAP_SHARDS_MAX => {
            Err(AssignError::UnknownShard { shard: last.shard, shard_count: MAP_SHARDS_MAX })
        }
        _ => Ok(()),
    }
}

/// Decodes the changes of one proposal, in ascending order of shards and with the owner's replica first.
pub fn decode_changes(bytes: &[u8]) -> Result<Vec<Change>, CodecError> {
    let mut reader = FrameReader::open(FrameKind::Changes, bytes)?;
    let count = reader.count(MAP_SHARDS_MAX as usize, "more changes than the maximum number of shards")?;
    let table = reader.table()?;
    let shards = reader.numbers(count)?;
    let bases = reader.numbers(count)?;
    let (columns, packed_rows) = reader.rows(table.len(), count)?;
    reader.finish()?;
    let changes = match columns {
        1 => read_changes::<1>(count, shards, bases, packed_rows, &table),
        2 => read_changes::<2>(count, shards, bases, packed_rows, &table),
        3 => read_changes::<3>(count, shards, bases, packed_rows, &table),
        4 => read_changes::<4>(count, shards, bases, packed_rows, &table),
        5 => read_changes::<5>(count, shards, bases, packed_rows, &table),
        _ => None,
    };
    changes.ok_or(CodecError::Invalid { what: "malformed shards, owners, replicas or epochs" })
}

fn read_changes<const C: usize>(
    count: usize,
    shards: NumberReader<'_>,
    bases: NumberReader<'_>,
    packed_rows: &[u8],
    table: &[Replica],
) -> Option<Vec<Change>> {
    let rows = RowReader::<C>::new(table, count, packed_rows);
    let mut changes = Vec::with_capacity(count);
    let mut min = 0;
    for row_index in 0..count {
        let index = row_index as u64;
        let shard_offset = shards.at(row_index)?;
        if shard_offset < min || shard_offset + index >= u64::from(MAP_SHARDS_MAX) {
            return None;
        }
        min = shard_offset;
        let base = Epoch(bases.at(row_index)?);
        let mut slots = [Slot::NONE; REPLICAS_MAX];
        let shape = rows.row(row_index, &mut slots).filter(|shape| shape.owned)?;
        let replica = |slot: &Slot| table[slot.index()];
        let owner = replica(&slots[0]).node;
        let replicas = slots[..usize::from(shape.count)].iter().map(replica).collect();
        changes.push(Change { shard: ShardId((shard_offset + index) as u32), base, owner, replicas });
    }
    Some(changes)
}

/// A map is embedded in other messages and snapshots in its own encoding.
impl Serialize for ShardMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_map(self))
    }
}

impl<'de> Deserialize<'de> for ShardMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(frame::MapVisitor)
    }
}
