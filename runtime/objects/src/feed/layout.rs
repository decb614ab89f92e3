//! The rows of a feed. Integers in keys are big-endian.
//!
//! ```text
//! 0x0f, 0x07, key                                     the head: the newest ID, then the `Retention`
//! 0x0f, 0x08, key, 0x00, call (8 bytes)               the entries of a call
//! 0x0f, 0x08, key, 0x00, call, number (2 bytes)       a part of those entries, if they exceed one row
//! 0x0f, 0x08, key, 0x00, one byte                     level 9: the entries of a call, by its number mod 64
//! ```
//!
//! Level 9 has only the ring of 64 rows, and no `Retention`. Later levels still read the ring, and delete it
//! with the feed.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use shardloom_protocol::live::{EventId, FeedEntry, PublishedEntries};

use crate::messages::{decode, encode};
use crate::parts::PART_BYTES;
use crate::rows::{EVENTS, HEADS};
use crate::state::{StateError, StateView, Write};

/// The number of rows in the ring of level 9.
const RING_ROWS: u64 = 64;
/// The size of a call's row beyond its entries and the object's key, rounded up.
const ROW_OVERHEAD_BYTES: u64 = 64;

/// The value of a head row.
#[derive(Clone, Copy, Debug)]
pub(super) struct FeedHead {
    /// The ID of the newest entry.
    pub(super) last: EventId,
    pub(super) retention: Retention,
}

/// The extent of a feed's stored calls.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Retention {
    /// The oldest call that may have rows.
    pub(super) first_call: u64,
    /// The total size of the stored calls.
    pub(super) bytes: u64,
    /// Calls up to this one belong to a removed feed.
    pub(super) purge_through: u64,
    /// The time until which those calls are retained.
    pub(super) purge_at: u64,
    /// Calls up to this one can no longer be read, and are deleted at once.
    pub(super) hidden_through: u64,
    /// Whether the feed was removed and has had no subscriber since. The head then exists only to find the
    /// remaining rows.
    pub(super) is_removed: bool,
    pub(super) has_ring: bool,
}

/// The value of a call's row.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredCall {
    /// The cluster time at which the call was written.
    pub(super) stored_at: u64,
    pub(super) after: EventId,
    pub(super) last: EventId,
    /// The size of the encoded entries.
    pub(super) entries_bytes: u32,
    /// The encoded entries, or nothing if they are in parts.
    pub(super) entries: Bytes,
}

impl FeedHead {
    /// Returns the head of a feed that has nothing but its ring.
    pub(super) fn new(last: EventId) -> FeedHead {
        let retention = Retention {
            first_call: last.call + 1,
            bytes: 0,
            purge_through: 0,
            purge_at: 0,
            hidden_through: 0,
            is_removed: false,
            has_ring: last.call > 0,
        };
        FeedHead { last, retention }
    }

    pub(super) fn read(view: &dyn StateView, key: &str) -> Result<Option<FeedHead>, StateError> {
        let Some(row) = view.get(&head_row(key))? else { return Ok(None) };
        Ok(Some(match decode(&row) {
            Ok((last, retention)) => FeedHead { last, retention },
            // The row of a new feed, or of level 9, ends after the ID.
            Err(_) => FeedHead::new(decode(&row)?),
        }))
    }

    pub(super) fn write(&self, key: &str) -> Result<Write, StateError> {
        Ok(Write { key: head_row(key), value: Some(encode(&(self.last, self.retention))?.into()) })
    }

    /// Returns a call's entries, or `None` if they are no longer retained.
    pub(super) fn read_call(
        &self,
        view: &dyn StateView,
        key: &str,
        call: u64,
    ) -> Result<Option<PublishedEntries>, StateError> {
        let Retention { hidden_through, has_ring, .. } = self.retention;
        if call <= hidden_through {
            return Ok(None);
        }
        let Some(row) = view.get(&call_row(key, call))? else {
            let ring_entry = if has_ring { view.get(&ring_row(key, call))? } else { None };
            return ring_entry.map(|row| decode(&row)).transpose();
        };
        let StoredCall { after, last, entries_bytes, entries, .. } = decode(&row)?;
        let mut encoded = BytesMut::from(entries);
        for number in 0..=u16::MAX {
            if encoded.len() >= entries_bytes as usize {
                break;
            }
            // A concurrent batch may have trimmed the call.
            let Some(part) = view.get(&part_row(key, call, number))? else { return Ok(None) };
            encoded.extend_from_slice(&part);
        }
        Ok(Some(PublishedEntries { after, last, entries: decode_entries(&encoded)? }))
    }

    /// Returns the writes that delete the ring.
    pub(super) fn ring_removal(&self, key: &str) -> Vec<Write> {
        let calls = (1..=self.last.call.min(RING_ROWS)).filter(|_| self.retention.has_ring);
        calls.map(|call| Write { key: ring_row(key, call), value: None }).collect()
    }
}

impl StoredCall {
    /// Returns the size that the call counts towards [`Retention::bytes`].
    pub(super) fn bytes(&self, key: &str) -> u64 {
        u64::from(self.entries_bytes) + key.len() as u64 + ROW_OVERHEAD_BYTES
    }

    /// Returns the parts, which must be written first, and the call's own row.
    pub(super) fn into_writes(mut self, key: &str) -> Result<(Vec<Write>, Write), StateError> {
        let (call, mut parts) = (self.last.call, Vec::new());
        if self.entries.len() > PART_BYTES {
            let entries = std::mem::take(&mut self.entries);
            parts.extend((0..).zip(entries.chunks(PART_BYTES)).map(|(number, part)| Write {
                key: part_row(key, call, number),
                value: Some(entries.slice_ref(part)),
            }));
        }
        Ok((parts, Write { key: call_row(key, call), value: Some(encode(&self)?.into()) }))
    }
}

/// Returns the ID of the newest entry, or `None` if the object has no feed.
pub fn head(view: &dyn StateView, key: &str) -> Result<Option<EventId>, StateError> {
    Ok(FeedHead::read(view, key)?.filter(|head| !head.retention.is_removed).map(|head| head.last))
}

/// Decodes the entries of a staged row.
pub fn decode_entries(encoded: &[u8]) -> Result<Vec<FeedEntry>, StateError> {
    postcard::from_bytes(encoded).map_err(|error| StateError::new(format!("cannot decode events: {error:?}")))
}

pub(super) fn head_row(key: &str) -> Bytes {
    [&HEADS, key.as_bytes()].concat().into()
}

pub(super) fn call_row(key: &str, call: u64) -> Bytes {
    [&EVENTS, key.as_bytes(), &[0], &call.to_be_bytes()].concat().into()
}

/// Parses the key of a call's row or of a part. Returns the call, and whether the row is a part.
pub(super) fn parse_call_row(key: &str, row: &[u8]) -> Option<(u64, bool)> {
    let (call, part) = row.get(EVENTS.len() + key.len() + 1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*call), !part.is_empty()))
}

fn part_row(key: &str, call: u64, number: u16) -> Bytes {
    [&call_row(key, call)[..], &number.to_be_bytes()].concat().into()
}

fn ring_row(key: &str, call: u64) -> Bytes {
    [&EVENTS, key.as_bytes(), &[0, (call % RING_ROWS) as u8]].concat().into()
}
