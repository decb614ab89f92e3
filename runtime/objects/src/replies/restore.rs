//! Rolls the idempotency records of one key back to those of a backup.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    CLOCK, COUNT, IdempotencyRecord, NAME_BYTES, OWNER_BYTES, RECORD, REPLIES_MAX, count, order_key, owner,
    read, read_time, strip_reply, write,
};
use crate::rows::next_key;
use crate::state::{StateError, StateView, Write};

/// Missing records that one restore adds, newest first. Each one evicts the oldest reply on the shard, so
/// this leaves other keys half of theirs.
const ADDED_MAX: usize = REPLIES_MAX as usize / 2;
/// Bytes of records that are extracted with their replies, newest first. They share one batch with the
/// object's values.
const REPLIES_BYTES_MAX: usize = 64 << 10;
/// Rows and bytes per scan.
const PAGE: (usize, usize) = (500, 1 << 20);

/// Recognizes the records of one key.
#[derive(Debug)]
pub(crate) struct RecordOwner([u8; OWNER_BYTES]);

impl RecordOwner {
    pub(crate) fn new(key: &str) -> RecordOwner {
        RecordOwner(owner(key))
    }

    /// Whether a row is a record of this key.
    pub(crate) fn owns(&self, row: &[u8], value: &[u8]) -> bool {
        self.parse(row, value).is_some()
    }

    fn parse(&self, row: &[u8], value: &[u8]) -> Option<IdempotencyRecord> {
        if row.len() != 1 + NAME_BYTES || row[0] != RECORD || !value.ends_with(&self.0) {
            return None;
        }
        let (record, owner) = postcard::take_from_bytes(value).ok()?;
        (owner == self.0).then_some(record)
    }

    fn newest_first<'a>(
        &self,
        rows: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
    ) -> Vec<(Bytes, IdempotencyRecord)> {
        let mut records: Vec<_> =
            rows.filter_map(|(row, value)| Some((row.clone(), self.parse(row, value)?))).collect();
        records.sort_by_key(|(_, record)| Reverse(record.number));
        records
    }

    /// Selects the key's records from `rows`, and strips the replies that exceed the budget.
    pub(crate) fn extract(&self, rows: &BTreeMap<Bytes, Bytes>) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let (mut extracted_rows, mut budget) = (Vec::new(), REPLIES_BYTES_MAX);
        for (row, mut record) in self.newest_first(rows.iter()) {
            match budget.checked_sub(rows[&row].len()) {
                Some(remaining) => budget = remaining,
                None => record.reply = None,
            }
            extracted_rows.push((row, write(&(record, self.0))?));
        }
        Ok(extracted_rows)
    }

    /// Returns `writes`, the result of [`RecordOwner::remove_undone`], and the writes that add the records in
    /// `saved_rows`. Only differences are written.
    pub(crate) fn add_missing(
        &self,
        state: &dyn StateView,
        saved_rows: &BTreeMap<Bytes, Bytes>,
        mut writes: BTreeMap<Bytes, Option<Bytes>>,
    ) -> Result<Vec<Write>, StateError> {
        let mut missing = Vec::new();
        for (row, record) in self.newest_first(saved_rows.iter()) {
            if missing.len() == ADDED_MAX {
                break;
            }
            if let Some(value) = state.get(&row)? {
                let current: IdempotencyRecord = read(&value)?;
                let has_reply = record.reply.is_none() || record.reply == current.reply;
                if current.fingerprint == record.fingerprint && has_reply {
                    continue;
                }
                writes.insert(order_key(current.number), None);
            }
            missing.push((row, record));
        }

        // Other keys may use the backup's numbers by now, so added records get new ones.
        let mut count = count(state)?;
        let now = state.get(&[CLOCK])?.map_or(0, |row| read_time(&row));
        for (row, record) in missing.into_iter().rev() {
            let number = count.next;
            count.next += 1;
            if let Some(oldest) = number.checked_sub(REPLIES_MAX)
                && let Some(Write { key, value }) = strip_reply(state, oldest, |_| true)?
            {
                writes.entry(key).or_insert(value);
            }
            writes.insert(order_key(number), Some([&row[1..], &now.to_be_bytes()].concat().into()));
            writes.insert(row, Some(write(&(IdempotencyRecord { number, ..record }, self.0))?));
            writes.insert(Bytes::from_static(&[COUNT]), Some(write(&count)?));
        }
        Ok(writes.into_iter().map(|(key, value)| Write { key, value }).collect())
    }

    /// Removes up to `records_max` records of calls that the backup does not contain. Records are not indexed
    /// by key, so this scans all of them: at most [`RECORDS_MAX`](super::RECORDS_MAX).
    pub(crate) fn remove_undone(
        &self,
        state: &dyn StateView,
        saved_rows: &BTreeMap<Bytes, Bytes>,
        records_max: usize,
    ) -> Result<BTreeMap<Bytes, Option<Bytes>>, StateError> {
        let (mut removals, mut start) = (BTreeMap::new(), Bytes::from_static(&[RECORD]));
        loop {
            let page = state.scan(&start, Some(&[RECORD + 1]), PAGE.0, PAGE.1)?;
            let Some((last, _)) = page.last() else { return Ok(removals) };
            start = next_key(last);
            for (row, value) in page {
                let Some(current) = self.parse(&row, &value) else { continue };
                let record = saved_rows.get(&row).and_then(|value| self.parse(&row, value));
                if record.is_none_or(|record| record.fingerprint != current.fingerprint) {
                    removals.extend([(row, None), (order_key(current.number), None)]);
                }
                if removals.len() / 2 >= records_max {
                    return Ok(removals);
                }
            }
        }
    }
}
