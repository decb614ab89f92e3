//! Moves idempotency records to other shards, for [resharding](crate::reshard).
//!
//! A record contains at most a hash of its key, so the key is known only if it has other rows on the shard.
//! Numbers and clocks are per shard. A record therefore travels with its age, and is renumbered on arrival.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    CLOCK, COUNT, IdempotencyRecord, NAME_BYTES, ORDER, OWNER_BYTES, RECORD, RECORDS_MAX, REPLIES_MAX,
    RecordNumbers, decode_error, order_key, owner, read, read_time, write,
};
use crate::state::StateError;

/// Maximum number of records on a new shard, which can receive those of many full ones. Selecting them takes
/// about 100 MB of memory. Later calls evict the excess over [`RECORDS_MAX`], oldest first.
const MERGED_RECORDS_MAX: u64 = 10 * RECORDS_MAX;

type OwnerHash = [u8; OWNER_BYTES];
type RecordName = [u8; NAME_BYTES];

/// The age of a record on its old shard. Newer records sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RecordAge {
    micros: u64,
    /// The number of later records.
    successors: u64,
}

/// Precedes the record in a staged row. Of several records with one name, the smallest header wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StagedHeader {
    /// Whether the key is unknown. Such a record may be a stale copy from an earlier resharding.
    is_copy: bool,
    age: RecordAge,
}

/// A record between its old and its new shard.
pub(crate) struct StagedRecord<'a> {
    /// The key of the call, if it is known.
    pub(crate) key: Option<&'a str>,
    pub(crate) age: RecordAge,
    pub(crate) value: Bytes,
}

/// The keys and times of the records on an old shard: at most [`RECORDS_MAX`] of each.
#[derive(Default)]
pub(crate) struct RecordIndex {
    clock: u64,
    next_number: u64,
    /// The time of each record, by number.
    times: BTreeMap<u64, u64>,
    keys: BTreeMap<OwnerHash, Option<String>>,
    /// For each key that is being erased, the number of the first record that keeps its reply.
    erasures: BTreeMap<OwnerHash, u64>,
}

impl RecordIndex {
    /// Indexes a row, if it belongs to the idempotency records.
    pub(crate) fn add_row(&mut self, row: &[u8], value: &[u8]) -> Result<(), StateError> {
        match row.split_first() {
            Some((&RECORD, _)) => self.keys.extend(parse(value)?.1.map(|owner| (owner, None))),
            Some((&ORDER, number)) => {
                let time = read_time(value.get(NAME_BYTES..).unwrap_or_default());
                self.times.extend(number.try_into().ok().map(|number| (u64::from_be_bytes(number), time)));
            }
            Some((&COUNT, _)) => self.next_number = read::<RecordNumbers>(value)?.next,
            Some((&CLOCK, _)) => self.clock = read_time(value),
            _ => {}
        }
        Ok(())
    }

    /// Reports a key of the shard. Records sort before all rows that contain a key, so they are indexed.
    pub(crate) fn add_key(&mut self, key: &str) {
        if !self.keys.is_empty()
            && let Some(entry @ None) = self.keys.get_mut(&owner(key))
        {
            *entry = Some(key.to_owned());
        }
    }

    /// Reports an unfinished erasure, which covers the records numbered below `next_reply`.
    pub(crate) fn add_erasure(&mut self, key: &str, next_reply: u64) {
        self.erasures.insert(owner(key), next_reply);
    }

    /// Stages a record. Its reply is stripped if an unfinished erasure covers it.
    pub(crate) fn stage(&self, value: &[u8]) -> Result<StagedRecord<'_>, StateError> {
        let (mut record, owner) = parse(value)?;
        let erased_below = match owner {
            Some(owner) => self.erasures.get(&owner),
            None => self.erasures.values().max(),
        };
        if erased_below.is_some_and(|number| record.number < *number) {
            record.reply = None;
        }
        let key = owner.and_then(|owner| self.keys.get(&owner)?.as_deref());
        let age = RecordAge {
            micros: self.clock.saturating_sub(self.times.get(&record.number).copied().unwrap_or(0)),
            successors: self.next_number.saturating_sub(record.number),
        };
        let header = write(&StagedHeader { is_copy: key.is_none(), age })?;
        Ok(StagedRecord { key, age, value: [header, encode(&record, owner)?].concat().into() })
    }
}

/// Returns the header of a staged record.
pub(crate) fn staged_header(staged: &[u8]) -> Result<StagedHeader, StateError> {
    Ok(postcard::take_from_bytes(staged).map_err(decode_error)?.0)
}

/// Strips the reply from a staged record. Its row may have a suffix.
pub(crate) fn without_reply(row: &[u8], staged: &[u8]) -> Result<Bytes, StateError> {
    let (_, header, value) = parse_staged(row.get(..=NAME_BYTES).unwrap_or(row), staged)?;
    let (record, owner) = parse(value)?;
    Ok([write(&header)?, encode(&IdempotencyRecord { reply: None, ..record }, owner)?].concat().into())
}

/// Selects the newest [`MERGED_RECORDS_MAX`] of the staged records of a new shard.
#[derive(Default)]
pub(crate) struct RecordSelection {
    by_name: BTreeMap<RecordName, StagedHeader>,
    by_age: BTreeSet<(RecordAge, RecordName)>,
    dropped: u64,
}

impl RecordSelection {
    pub(crate) fn add(&mut self, row: &[u8], staged: &[u8]) -> Result<(), StateError> {
        let (name, header, _) = parse_staged(row, staged)?;
        if self.by_name.get(&name).is_some_and(|other| *other <= header) {
            return Ok(());
        }
        if let Some(other) = self.by_name.insert(name, header) {
            self.by_age.remove(&(other.age, name));
        }
        self.by_age.insert((header.age, name));
        if self.by_age.len() as u64 > MERGED_RECORDS_MAX
            && let Some((_, oldest)) = self.by_age.pop_last()
        {
            self.by_name.remove(&oldest);
            self.dropped += 1;
        }
        Ok(())
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Numbers the selected records, and returns the rows of the new shard's counters and clock.
    pub(crate) fn finish(self) -> Result<(RecordRenumbering, Vec<(Bytes, Bytes)>), StateError> {
        let (next, clock) = (self.by_age.len() as u64, self.by_age.last().map_or(0, |(age, _)| age.micros));
        let oldest_first = self.by_age.iter().rev().zip(0..);
        let numbers = oldest_first.map(|((_, name), number)| (*name, (self.by_name[name], number))).collect();
        let mut rows = Vec::new();
        if next > 0 {
            rows.push((Bytes::from_static(&[COUNT]), write(&RecordNumbers { oldest: 0, next })?));
            rows.push((Bytes::from_static(&[CLOCK]), Bytes::copy_from_slice(&clock.to_be_bytes())));
        }
        Ok((RecordRenumbering { numbers, next, clock }, rows))
    }
}

/// Converts the selected records of a new shard to their rows.
pub(crate) struct RecordRenumbering {
    /// The records that have not been converted yet.
    numbers: BTreeMap<RecordName, (StagedHeader, u64)>,
    next: u64,
    clock: u64,
}

impl RecordRenumbering {
    /// Returns the rows of a staged record, or none if it was not selected.
    pub(crate) fn rows(&mut self, row: &Bytes, staged: &[u8]) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let (name, header, value) = parse_staged(row, staged)?;
        let Some(&(_, number)) = self.numbers.get(&name).filter(|(selected, _)| *selected == header) else {
            return Ok(Vec::new());
        };
        self.numbers.remove(&name);
        let (record, owner) = parse(value)?;
        // Eviction and erasure look for replies only among the newest records.
        let reply = record.reply.filter(|_| number + REPLIES_MAX >= self.next);
        let time = self.clock - header.age.micros;
        Ok(vec![
            (row.clone(), encode(&IdempotencyRecord { number, reply, ..record }, owner)?),
            (order_key(number), [&name[..], &time.to_be_bytes()].concat().into()),
        ])
    }
}

fn parse(value: &[u8]) -> Result<(IdempotencyRecord, Option<OwnerHash>), StateError> {
    let (record, owner) = postcard::take_from_bytes(value).map_err(decode_error)?;
    Ok((record, owner.try_into().ok()))
}

fn encode(record: &IdempotencyRecord, owner: Option<OwnerHash>) -> Result<Bytes, StateError> {
    owner.map_or_else(|| write(record), |owner| write(&(record, owner)))
}

fn parse_staged<'a>(
    row: &[u8],
    staged: &'a [u8],
) -> Result<(RecordName, StagedHeader, &'a [u8]), StateError> {
    let name = row.get(1..).and_then(|name| name.try_into().ok());
    let name = name.ok_or_else(|| StateError::new("the name of an idempotency record is corrupt"))?;
    let (header, value) = postcard::take_from_bytes(staged).map_err(decode_error)?;
    Ok((name, header, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_counts_the_records_over_its_limit() {
        let mut selection = RecordSelection::default();
        for number in 0..MERGED_RECORDS_MAX + 2 {
            let header =
                StagedHeader { is_copy: false, age: RecordAge { micros: number, successors: number } };
            let row = [&[RECORD][..], &u128::from(number).to_be_bytes()].concat();
            selection.add(&row, &write(&header).unwrap()).unwrap();
        }
        assert_eq!(selection.dropped(), 2);
        assert_eq!(selection.by_age.last().unwrap().0.micros, MERGED_RECORDS_MAX - 1);
    }
}
