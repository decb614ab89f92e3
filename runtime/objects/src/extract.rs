//! Extracts one object from the rows of a backup, and replaces the object's current state with it in one
//! batch. Larger objects need a [staged restore](crate::staged_restore).
//!
//! An extract contains the object's values, TTLs and timers, under the keys that a call would write. It also
//! contains *shared* rows, which the object's owner renumbers:
//!
//! - pending and dead-lettered messages, and idempotency records, under their keys in the backup;
//! - messages that were [in flight](crate::in_flight) to the object;
//! - the [marker](shared_marker).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;

use crate::expiry::parse_ttl_row;
use crate::inbox::{self, InboxUpdate};
use crate::limits::ENTRY_BYTES_MAX;
use crate::messages::{self, Channel, DEAD_LETTER, NEXT, PENDING};
use crate::replies::restore::RecordOwner;
use crate::rows::{RowKind, next_key};
use crate::state::{StateError, StateView, Write};
use crate::timers::{MESSAGES, Timer, TimerName};
use crate::{object, timers};

/// Rows per scan when listing the rows to replace.
const PAGE_ROWS: usize = 500;
/// Approximate bytes per such scan, which loads messages in full.
const PAGE_BYTES: usize = 1 << 20;
/// The first number for in-flight messages that become pending. It sorts after the numbers of the backup's
/// inbox. The owner renumbers all of them.
const IN_FLIGHT_NUMBER_MIN: u64 = u64::MAX / 2;

/// Whether a row is valid in the extract of the object `key`.
pub fn is_valid_row(key: &str, row: &Bytes, value: &[u8]) -> bool {
    match RowKind::from_row(row) {
        Some(RowKind::MessagePending | RowKind::MessageDeadLetter) => is_in_inbox(key, row),
        Some(RowKind::MessageMark) => Channel::from_row(row).is_some(),
        Some(RowKind::MessageNumber) => row[..] == NEXT && value.is_empty(),
        Some(RowKind::Reply) => RecordOwner::new(key).owns(row, value),
        Some(RowKind::Timer) => timers::guest_range(key).contains(row),
        _ => matches!(
            RowKind::from_row(parse_ttl_row(row).unwrap_or(row)),
            Some(RowKind::Value | RowKind::BucketValue)
        ),
    }
}

/// Whether a row of an extract is for [`replace_shared`] rather than [`replace_state`].
pub fn is_shared_row(row: &[u8]) -> bool {
    matches!(
        RowKind::from_row(row),
        Some(
            RowKind::MessagePending
                | RowKind::MessageDeadLetter
                | RowKind::MessageMark
                | RowKind::MessageNumber
                | RowKind::Reply
        )
    )
}

/// Turns the in-flight messages of an extract into pending ones, if `is_renamed` is true for their sending
/// workload. After [resharding](crate::reshard), no delivery mark covers a message's name in the backup.
pub fn enqueue_in_flight(key: &str, rows: &mut [(Bytes, Bytes)], is_renamed: impl Fn(&str) -> bool) {
    let is_in_flight = |row: &[u8]| {
        RowKind::from_row(row) == Some(RowKind::MessageMark)
            && Channel::from_row(row).is_some_and(|(sender, _)| is_renamed(sender.workload))
    };
    let mut in_flight: Vec<&mut Bytes> =
        rows.iter_mut().map(|(row, _)| row).filter(|row| is_in_flight(row)).collect();
    in_flight.sort();
    for (number, row) in (IN_FLIGHT_NUMBER_MIN..).zip(in_flight) {
        *row = messages::row(PENDING, key, number);
    }
}

/// A shared row without content. It distinguishes an object that had no messages and no idempotency records
/// from the extract of an older client, which omits them. Without shared rows, both stay unchanged.
pub fn shared_marker() -> (Bytes, Bytes) {
    (Bytes::from_static(&NEXT), Bytes::new())
}

pub(crate) fn is_in_inbox(key: &str, row: &[u8]) -> bool {
    matches!(row.first(), Some(&(PENDING | DEAD_LETTER)))
        && messages::parse_inbox_row(row).is_some_and(|(to, _)| to == key)
}

/// Returns the writes that replace an object's values and timers with those of an extract, or `None` if one
/// batch cannot remove the current ones.
pub fn replace_state(
    view: &dyn StateView,
    key: &str,
    rows: Vec<Write>,
) -> Result<Option<Vec<Write>>, StateError> {
    let ranges = [timers::guest_range(key), object::range(key)];
    let Some(mut writes) = removals(view, ranges)? else { return Ok(None) };
    writes.extend(
        object::scope_writes(StateScope::Object, key, rows).into_iter().map(|row| (row.key, row.value)),
    );
    Ok(Some(writes.into_iter().map(|(key, value)| Write { key, value }).collect()))
}

/// Returns the writes that replace an object's inbox and idempotency records with the shared rows of an
/// extract, or `None` if one batch cannot remove the inbox. The caller must hold the lock on shared rows.
pub fn replace_shared(
    view: &dyn StateView,
    key: &str,
    rows: &BTreeMap<Bytes, Bytes>,
    now: u64,
) -> Result<Option<InboxUpdate>, StateError> {
    let ranges = [PENDING, DEAD_LETTER].map(|kind| messages::inbox_range(kind, key));
    let Some(mut writes) = removals(view, ranges)? else { return Ok(None) };
    let removed_count = writes.keys().filter(|row| row[0] == PENDING).count() as isize;
    let added = append_messages(view, key, rows)?;
    writes.extend(added.writes.into_iter().map(|write| (write.key, write.value)));
    let mut writes: Vec<Write> = writes.into_iter().map(|(key, value)| Write { key, value }).collect();
    let timer = (added.pending_delta > 0).then(|| Timer::internal(now));
    writes.push(TimerName { key, name: MESSAGES }.write(timer.as_ref())?);
    let owner = RecordOwner::new(key);
    writes.extend(owner.add_missing(view, rows, owner.remove_undone(view, rows, usize::MAX)?)?);
    Ok(Some(InboxUpdate { writes, pending_delta: added.pending_delta - removed_count }))
}

/// Returns the writes that append the messages among an extract's rows to the object's inbox, without its
/// timer.
///
/// Delivery marks do not change, because other keys use the same channels. A message that was in flight is
/// therefore restored only if it has been delivered since. Otherwise its sender still delivers it.
pub(crate) fn append_messages(
    view: &dyn StateView,
    key: &str,
    rows: &BTreeMap<Bytes, Bytes>,
) -> Result<InboxUpdate, StateError> {
    let (mut number, mut update) = (inbox::next_number(view)?, InboxUpdate::default());
    // Pending messages sort before those in flight, which preserves the order of each channel.
    for (row, value) in rows {
        let kind = match RowKind::from_row(row) {
            Some(RowKind::MessagePending) => PENDING,
            Some(RowKind::MessageDeadLetter) => DEAD_LETTER,
            Some(RowKind::MessageMark) if is_delivered(view, row)? => PENDING,
            _ => continue,
        };
        update.writes.push(Write { key: messages::row(kind, key, number), value: Some(value.clone()) });
        update.pending_delta += isize::from(kind == PENDING);
        number += 1;
    }
    if !update.writes.is_empty() {
        let value = Some(Bytes::copy_from_slice(&number.to_be_bytes()));
        update.writes.push(Write { key: Bytes::from_static(&NEXT), value });
    }
    Ok(update)
}

/// Whether the shard has accepted a message that was in flight during the backup.
pub(crate) fn is_delivered(view: &dyn StateView, row: &[u8]) -> Result<bool, StateError> {
    let Some((channel, name)) = Channel::from_row(row) else { return Ok(false) };
    let mark = view.get(&channel.mark())?.as_deref().and_then(MessageName::from_bytes);
    Ok(!name.is_new(AllRules, mark))
}

/// Returns the removals of all rows in the ranges, or `None` if they exceed one batch.
fn removals(
    view: &dyn StateView,
    ranges: [Range<Bytes>; 2],
) -> Result<Option<BTreeMap<Bytes, Option<Bytes>>>, StateError> {
    let (mut writes, mut bytes) = (BTreeMap::new(), 0);
    for mut range in ranges {
        while let page @ [.., (last, _)] =
            &view.scan_keys(&range.start, Some(&range.end), PAGE_ROWS, PAGE_BYTES)?[..]
        {
            bytes += page.iter().map(|(row, _)| row.len() as u64).sum::<u64>();
            if bytes > ENTRY_BYTES_MAX {
                return Ok(None);
            }
            writes.extend(page.iter().map(|(row, _)| (row.clone(), None)));
            range.start = next_key(last);
        }
    }
    Ok(Some(writes))
}
