//! Lists the keys that tie an object-scoped workload to its shard function: those that own a row of any kind,
//! and the receivers of messages that are still in a sender's outbox.
//!
//! Such a message may have been delivered already. If its key moved, it would be sent to the new shard too,
//! whose delivery mark does not cover it.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use shardloom_sharding::ids::ShardId;

use crate::key_layout::{KeySpace, OUTBOX, TIMERS};
use crate::messages::{Channel, DEAD_LETTER, PENDING, RETAINED, SentMessage, decode};
use crate::outbox::has_receiving_shard;
use crate::rows::{ERASED, HEADS, HISTORY_HEADS, RowKind, WATCHED, next_key};
use crate::state::{StateError, StateView};
use crate::{history, replies};

/// Rows and bytes per scan. A caller can stop between pages.
const PAGE: (usize, usize) = (500, 1 << 20);

/// A key, and the shard that stored rows assume it is on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    pub key: String,
    pub shard: ShardId,
}

/// The location of the key in a range of rows.
#[derive(Clone, Copy, Debug)]
enum KeySource {
    /// After this many bytes of the row's key, up to a zero byte or the end.
    RowKey { offset: usize, shard: ShardId },
    /// The sender of a message.
    Sender(ShardId),
    /// The receiver of a message.
    Receiver,
    /// An idempotency record, which has only a hash of the key.
    Record,
}

/// A paged scan of one workload's rows on one shard.
#[derive(Debug, Default)]
pub struct KeyScan {
    /// The unread ranges. The last is next.
    ranges: Vec<(KeySource, Range<Bytes>)>,
    /// The hashes of the objects' keys.
    objects: BTreeSet<[u8; 8]>,
    /// The key hashes of the idempotency records. `None` stands for all records without one.
    record_owners: BTreeSet<Option<[u8; 8]>>,
}

impl KeyScan {
    /// Lists the objects of the workload that is scanned. Index rows, TTLs, parts and events are skipped,
    /// because each belongs to a row that is read.
    pub fn objects(shard: ShardId) -> KeyScan {
        let prefixes: [&[u8]; 7] =
            [&[TIMERS], &[PENDING], &[DEAD_LETTER], &ERASED, &HEADS, &WATCHED, &[RowKind::ObjectValue as u8]];
        let keyed =
            prefixes.map(|prefix| (KeySource::RowKey { offset: prefix.len(), shard }, range_of(prefix)));
        let others = [
            (KeySource::RowKey { offset: HISTORY_HEADS.len(), shard }, history::head_range()),
            (KeySource::Sender(shard), range_of(&[OUTBOX])),
            (KeySource::Record, range_of(&[RowKind::Reply as u8])),
        ];
        KeyScan { ranges: keyed.into_iter().chain(others).collect(), ..KeyScan::default() }
    }

    /// Lists the keys of `receiver` for which the scanned workload holds messages.
    pub fn messages_to(receiver: &str) -> KeyScan {
        let outbox = KeySpace::outbox(receiver).key(&[]);
        // A message moves from the outbox to the retained rows, so the outbox is read first.
        let ranges =
            [RETAINED, OUTBOX].map(|kind| (KeySource::Receiver, range_of(&[&[kind], &outbox[1..]].concat())));
        KeyScan { ranges: ranges.into(), ..KeyScan::default() }
    }

    /// Returns the next keys, or `None` after the last. A page can be empty, and a key can appear repeatedly.
    pub fn next_page(&mut self, view: &dyn StateView) -> Result<Option<Vec<StoredKey>>, StateError> {
        while let Some((source, range)) = self.ranges.pop() {
            let rows = view.scan_keys(&range.start, Some(&range.end), PAGE.0, PAGE.1)?;
            let Some((last, _)) = rows.last() else { continue };
            self.ranges.push((source, resume_after(source, last)..range.end));
            let mut keys: Vec<StoredKey> =
                rows.iter().filter_map(|(row, value)| self.read_key(source, row, value)).collect();
            keys.dedup();
            if !matches!(source, KeySource::Receiver) {
                self.objects.extend(keys.iter().map(|stored| replies::owner(&stored.key)));
            }
            return Ok(Some(keys));
        }
        Ok(None)
    }

    /// Returns the number of distinct objects so far.
    pub fn object_count(&self) -> u64 {
        self.objects.len() as u64
    }

    /// After the last page, returns the number of keys that have nothing but idempotency records. These keys
    /// cannot be listed.
    pub fn hashed_key_count(&self) -> u64 {
        let is_listed = |owner: &Option<[u8; 8]>| owner.is_some_and(|owner| self.objects.contains(&owner));
        self.record_owners.iter().filter(|owner| !is_listed(owner)).count() as u64
    }

    fn read_key(&mut self, source: KeySource, row: &[u8], value: &[u8]) -> Option<StoredKey> {
        match source {
            KeySource::RowKey { offset, shard } => {
                let key = row[offset..].split(|byte| *byte == 0).next()?;
                Some(StoredKey { key: str::from_utf8(key).ok()?.to_owned(), shard })
            }
            KeySource::Sender(shard) => {
                Some(StoredKey { key: decode::<SentMessage>(value).ok()?.from, shard })
            }
            KeySource::Receiver => {
                let shard =
                    Some(Channel::from_row(row)?.0.shard).filter(|shard| has_receiving_shard(*shard))?;
                Some(StoredKey { key: decode::<SentMessage>(value).ok()?.to, shard })
            }
            KeySource::Record => {
                self.record_owners.insert(replies::stored_owner(value));
                None
            }
        }
    }
}

/// Returns the start of the next page, which skips the remaining rows of the last key.
fn resume_after(source: KeySource, last: &[u8]) -> Bytes {
    if let KeySource::RowKey { offset, .. } = source
        && let Some(length) = last[offset..].iter().position(|byte| *byte == 0)
    {
        return [&last[..offset + length], &[1]].concat().into();
    }
    next_key(last)
}

/// Returns the range of the rows with this prefix, whose last byte must not be 0xff.
fn range_of(prefix: &[u8]) -> Range<Bytes> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    Bytes::copy_from_slice(prefix)..end.into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use shardloom_protocol::call::GuestReply;
    use shardloom_sharding::ids::{Epoch, Position};
    use shardloom_sharding::messages::MessageName;
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::memory::MemoryState;
    use crate::messages::{self, encode};
    use crate::outbox::UNROUTABLE;
    use crate::replies::IdempotentCall;
    use crate::timers::TimerName;
    use crate::{erasure, object, sockets};

    const SHARD: ShardId = ShardId(3);
    /// The kind that [`store`] uses for an idempotency record.
    const RECORD: u8 = 8;

    fn sent(state: &mut MemoryState, from: &str, workload: &str, shard: ShardId, to: &str) -> Bytes {
        let name = MessageName::new(AllRules, Epoch(1), Position(0), state.0.len() as u32);
        let row = Channel { workload, shard, origin: 0 }.row(name);
        let message = SentMessage {
            from: from.into(),
            to: to.into(),
            method: String::new(),
            body: Bytes::new(),
            known: 0,
        };
        state.0.insert(row.clone(), encode(&message).unwrap().into());
        row
    }

    fn store(state: &mut MemoryState, kind: u8, key: &str, number: u64) {
        let numbered = |prefix: Bytes| Bytes::from([&prefix[..], &number.to_be_bytes()].concat());
        let row = match kind {
            0 => numbered(object::prefix(key)),
            1 => TimerName { key, name: &number.to_string() }.row(),
            2 => messages::row(PENDING, key, number),
            3 => messages::row(DEAD_LETTER, key, number),
            4 => erasure::marker_row(key),
            5 => [&HEADS, key.as_bytes()].concat().into(),
            6 => numbered(sockets::row_range(key).start),
            7 => return drop(sent(state, key, "other", ShardId(0), "x")),
            _ => {
                let reply = GuestReply { status: 200, headers: Vec::new(), body: Bytes::new() };
                let call = IdempotentCall::for_message(key, state.0.len() as u64);
                let writes = call.record_reply(state, u64::MAX, 1, &reply, Duration::ZERO).unwrap();
                return state.apply(writes);
            }
        };
        state.0.insert(row, Bytes::new());
    }

    fn read_all(scan: &mut KeyScan, state: &MemoryState) -> BTreeSet<(String, ShardId)> {
        let pages = std::iter::from_fn(|| scan.next_page(state).unwrap());
        pages.flatten().map(|stored| (stored.key, stored.shard)).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_key_is_listed_or_counted(
            rows in prop::collection::vec((0..=RECORD, "[ab\\x01é]{0,3}", prop_oneof![Just(1u64), 1..700u64]), 0..20)
        ) {
            let mut state = MemoryState::default();
            for (kind, key, count) in &rows {
                (0..*count).for_each(|number| store(&mut state, *kind, key, number));
            }
            let keys = |is_record| -> BTreeSet<(String, ShardId)> {
                rows.iter().filter(|row| (row.0 == RECORD) == is_record).map(|row| (row.1.clone(), SHARD)).collect()
            };
            let mut scan = KeyScan::objects(SHARD);
            prop_assert_eq!(read_all(&mut scan, &state), keys(false));
            prop_assert_eq!(scan.object_count(), keys(false).len() as u64);
            prop_assert_eq!(scan.hashed_key_count(), keys(true).difference(&keys(false)).count() as u64);
        }
    }

    #[test]
    fn lists_receivers_of_one_workload() {
        let mut state = MemoryState::default();
        for (workload, shard, to) in
            [("w", ShardId(1), "a"), ("w", UNROUTABLE, "b"), ("x", SHARD, "c"), ("ww", SHARD, "d")]
        {
            sent(&mut state, "sender", workload, shard, to);
        }
        let row = sent(&mut state, "sender", "w", ShardId(2), "retained");
        let message = state.0.remove(&row).unwrap();
        state.0.insert([&[RETAINED], &row[1..]].concat().into(), message);
        let expected = [("a".to_owned(), ShardId(1)), ("retained".to_owned(), ShardId(2))];
        assert_eq!(read_all(&mut KeyScan::messages_to("w"), &state), expected.into());
    }
}
