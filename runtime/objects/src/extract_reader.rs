//! Reads one object's extract from the rows of its shard in a backup, without holding its values in memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

use crate::expiry::{parse_ttl_row, ttl_row};
use crate::extract::{is_in_inbox, is_shared_row};
use crate::messages::{self, parse_inbox_row};
use crate::parts::{self, PART_BYTES};
use crate::replies::restore::RecordOwner;
use crate::rows::{RowKind, erasure_marker_row};
use crate::staged_restore::staging_area::{StagedValue, StagingArea};
use crate::staged_restore::{RestoreMarker, RestorePhase};
use crate::state::StateError;
use crate::{object, sql_pages, timers};

/// Receives a row's key and value.
pub type RowSink<'a, E> = dyn FnMut(Bytes, Bytes) -> Result<(), E> + 'a;

/// Passes a workload's rows on one shard to its argument, in key order.
pub type ShardRows<'a, E> = dyn Fn(&mut RowSink<'_, E>) -> Result<(), E> + 'a;

/// The location of one object's rows on a shard. Its size grows with the number of split values.
#[derive(Debug)]
pub struct ObjectExtract<'a> {
    key: &'a str,
    value_prefix: Bytes,
    owner: RecordOwner,
    staging_area: StagingArea,
    /// The values that are stored in pieces, by the common prefix of the pieces' rows. A piece is a part or a
    /// staged chunk.
    split_values: BTreeMap<Bytes, SplitValue>,
    /// The rows of those values.
    split_rows: BTreeSet<Bytes>,
    /// Set if the backup was taken during the switch of a staged restore. The extract is then the new object.
    switch_phase: Option<RestorePhase>,
    /// The rows that a committed patch or rewind has yet to replace.
    patched_rows: BTreeSet<Bytes>,
    has_data: bool,
}

#[derive(Debug)]
struct SplitValue {
    row: Bytes,
    bytes: usize,
}

impl<'a> ObjectExtract<'a> {
    /// Reads a shard once. Returns `None` if it has no row of the object, or if the object is being erased.
    pub fn find<E: From<StateError>>(
        key: &'a str,
        shard: &ShardRows<'_, E>,
    ) -> Result<Option<ObjectExtract<'a>>, E> {
        let mut extract = ObjectExtract {
            key,
            value_prefix: object::prefix(key),
            owner: RecordOwner::new(key),
            staging_area: StagingArea::new(key),
            split_values: BTreeMap::new(),
            split_rows: BTreeSet::new(),
            switch_phase: None,
            patched_rows: BTreeSet::new(),
            has_data: false,
        };
        let (erasure_marker, mut is_erased, mut has_records) = (erasure_marker_row(key), false, false);
        shard(&mut |row, value| {
            is_erased |= row == erasure_marker;
            match extract.live_row(&row, &value) {
                Some(row) if RowKind::from_row(&row) == Some(RowKind::Reply) => has_records = true,
                live_row => extract.has_data |= live_row.is_some(),
            }
            Ok(extract.index_row(&row, &value)?)
        })?;
        extract.has_data |= extract.switch_phase.is_some();
        Ok(((extract.has_data || has_records) && !is_erased).then_some(extract))
    }

    /// Whether the object has rows other than idempotency records.
    pub fn has_data(&self) -> bool {
        self.has_data
    }

    fn index_row(&mut self, row: &Bytes, value: &Bytes) -> Result<(), StateError> {
        if *row == self.staging_area.marker_row() {
            self.switch_phase = Some(RestoreMarker::decode(value)?.phase()).filter(|phase| phase.is_switch());
        } else if let Some(target) =
            parts::parse_manifest_key(row).filter(|row| row.starts_with(&self.value_prefix))
        {
            let prefix = parts::part_prefix(parts::id_in_manifest(value)?);
            self.add_split_value(prefix, target, parts::size_in_manifest(value)?);
        } else if let Some((phase, target)) = self.switch_phase.zip(self.staging_area.parse_row(row)) {
            if matches!(phase, RestorePhase::PatchingDatabase | RestorePhase::Rewinding) {
                self.patched_rows.insert(Bytes::copy_from_slice(&target));
            }
            if let StagedValue::Chunked { chunk_prefix, bytes } = self.staging_area.decode(value)? {
                self.add_split_value(chunk_prefix, row, bytes);
            }
        }
        Ok(())
    }

    fn add_split_value(&mut self, piece_prefix: Bytes, row: &[u8], bytes: usize) {
        // A copy, because the row may be a slice of a large buffer.
        let row = Bytes::copy_from_slice(row);
        self.split_rows.insert(row.clone());
        self.split_values.insert(piece_prefix, SplitValue { row, bytes });
    }

    /// Reads the shard again, and passes the extract's rows to `sink` in no particular order. Fails if a part
    /// is missing, in which case the rows already passed must be discarded.
    pub fn read<E: From<StateError>>(
        &self,
        shard: &ShardRows<'_, E>,
        sink: &mut RowSink<'_, E>,
    ) -> Result<(), E> {
        let missing_part = || StateError::new("part of a large value is missing");
        let (mut records, mut next_message) = (BTreeMap::new(), 0_u64);
        // The numbers for staged rows whose chunks come later, in case they are messages.
        let mut reserved_numbers: BTreeMap<Bytes, u64> = BTreeMap::new();
        let (mut pieces, mut assembled_count) = (BytesMut::new(), 0);
        shard(&mut |row, value| {
            let piece = row.split_last_chunk().and_then(|(prefix, number)| {
                Some((self.split_values.get(prefix)?, usize::from(u16::from_be_bytes(*number)) * PART_BYTES))
            });
            let (row, value) = match piece {
                // A chunk that was left by an earlier upload of a longer value.
                Some((split, offset)) if offset >= split.bytes => return Ok(()),
                Some((_, offset)) if offset != pieces.len() => return Err(missing_part().into()),
                Some((split, _)) => {
                    pieces.extend_from_slice(&value);
                    if pieces.len() < split.bytes {
                        return Ok(());
                    }
                    assembled_count += 1;
                    (split.row.clone(), pieces.split().freeze())
                }
                None if self.split_rows.contains(&row) => {
                    if let Some(row) = self.staging_area.parse_row(&row) {
                        reserved_numbers.insert(Bytes::copy_from_slice(&row), next_message);
                        next_message = next_message.saturating_add(1);
                    }
                    return Ok(());
                }
                None if self.staging_area.parse_row(&row).is_none() => (row, value),
                None => match self.staging_area.decode(&value)? {
                    StagedValue::Inline(value) => (row, value),
                    StagedValue::Chunked { .. } | StagedValue::Removed => return Ok(()),
                },
            };
            let Some((row, is_staged)) = self.extract_row(&row, &value) else { return Ok(()) };
            match RowKind::from_row(&row) {
                Some(RowKind::Reply) => {
                    records.insert(Bytes::copy_from_slice(&row), Bytes::copy_from_slice(&value));
                    Ok(())
                }
                // Staged messages come from another backup. They follow the installed ones, in their order.
                Some(RowKind::MessagePending | RowKind::MessageDeadLetter) => {
                    let number = match is_staged {
                        true => reserved_numbers.get(&row).copied(),
                        false => parse_inbox_row(&row).map(|(_, number)| number),
                    };
                    let number = number.unwrap_or(next_message);
                    next_message = next_message.max(number.saturating_add(1));
                    sink(messages::row(row[0], self.key, number), value)
                }
                _ => sink(row, value),
            }
        })?;
        if assembled_count < self.split_values.len() {
            return Err(missing_part().into());
        }
        self.owner.extract(&records)?.into_iter().try_for_each(|(row, value)| sink(row, value))
    }

    /// Returns a stored row's key in the extract and whether it is staged, or `None` if it is not part of it.
    fn extract_row(&self, row: &Bytes, value: &[u8]) -> Option<(Bytes, bool)> {
        use RestorePhase::{
            ClearingDatabase, ClearingInbox, InstallingDatabase, InstallingValues, RestoringRecords,
        };

        let Some(phase) = self.switch_phase else { return Some((self.live_row(row, value)?, false)) };
        let has_old_shared_rows = matches!(phase, ClearingInbox | RestoringRecords);
        if let Some(row) = self.staging_area.parse_row(row) {
            let is_pending = match RowKind::from_row(&row)? {
                RowKind::Reply => has_old_shared_rows,
                _ if phase == RestorePhase::PatchingDatabase => !value.is_empty(),
                kind => kind != RowKind::MessageNumber,
            };
            return is_pending.then_some((row, true));
        }
        let row = self.live_row(row, value)?;
        let is_new = match phase {
            ClearingDatabase => !row.starts_with(&sql_pages::key_space().key(b"")),
            InstallingDatabase => true,
            RestorePhase::PatchingDatabase | RestorePhase::Rewinding => {
                !self.patched_rows.contains(parse_ttl_row(&row).unwrap_or(&row))
            }
            _ if is_shared_row(&row) => !has_old_shared_rows,
            _ => phase == InstallingValues,
        };
        is_new.then_some((row, false))
    }

    /// Returns the key in the extract if a row belongs to the object itself.
    fn live_row(&self, row: &Bytes, value: &[u8]) -> Option<Bytes> {
        if let Some(target) = parse_ttl_row(row) {
            return target.strip_prefix(&self.value_prefix[..]).map(ttl_row);
        }
        let is_own = match RowKind::from_row(row)? {
            RowKind::ObjectValue => {
                return row.strip_prefix(&self.value_prefix[..]).map(|key| row.slice_ref(key));
            }
            RowKind::Timer => timers::guest_range(self.key).contains(row),
            _ => is_in_inbox(self.key, row) || self.owner.owns(row, value),
        };
        is_own.then(|| row.clone())
    }
}

/// Returns the extract of an object in a state.
#[cfg(test)]
pub(crate) fn extract_all(state: &crate::memory::MemoryState, key: &str) -> Vec<(Bytes, Bytes)> {
    let shard: &ShardRows<'_, StateError> =
        &|sink| state.0.iter().try_for_each(|(row, value)| sink(row.clone(), value.clone()));
    let mut rows = Vec::new();
    let mut collect = |row, value| {
        rows.push((row, value));
        Ok(())
    };
    if let Some(extract) = ObjectExtract::find(key, shard).unwrap() {
        extract.read(shard, &mut collect).unwrap();
    }
    rows
}
