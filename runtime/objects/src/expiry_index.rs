//! Updates the TTL rows and timers when values change.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::expiry::{
    ExpiryWatermark, decode_expiry, expired_range, index_row, parse_index_row, parse_ttl_row, ttl_row,
};
use crate::object::object_of;
use crate::rows::RowKind;
use crate::state::{StateError, StateView, Write};
use crate::timers::{EXPIRY_TIMER_NAME, Timer, TimerName};

/// Adds the TTL row changes to a call's writes. Overwriting or removing a value clears its previous TTL.
pub fn with_expiry(view: &dyn StateView, writes: Vec<Write>) -> Result<Vec<Write>, StateError> {
    let (times, mut writes): (Vec<Write>, Vec<Write>) =
        writes.into_iter().partition(|write| parse_ttl_row(&write.key).is_some());
    let times = BTreeMap::from_iter(times.iter().rev().map(|time| (&time.key, &time.value)));
    let (mut changes, mut first) = (Vec::new(), None);
    for write in &writes {
        let Some((object, key)) = split_value_row(&write.key) else { continue };
        let row = ttl_row(&write.key);
        let old_expiry = view.get(&row)?.as_deref().and_then(decode_expiry);
        let now = times.get(&row).and_then(|time| decode_expiry(time.as_deref()?));
        if let Some(old_expiry) = old_expiry {
            changes.push(Write { key: index_row(object, old_expiry, key), value: None });
        }
        match now {
            Some(now) => {
                // If this clock is behind that of a sweep in progress, the value would otherwise expire
                // early.
                let now = ExpiryWatermark::read(view, object)?
                    .map_or(now, |watermark| now.max(watermark.until.saturating_add(1)));
                changes.push(Write { key: index_row(object, now, key), value: Some(Bytes::new()) });
                changes.push(Write { key: row, value: Some(Bytes::copy_from_slice(&now.to_be_bytes())) });
                first = first.min(Some((now, object))).or(Some((now, object)));
            }
            None if old_expiry.is_some() => changes.push(Write { key: row, value: None }),
            None => {}
        }
    }
    if let Some((time, object)) = first {
        changes.extend(schedule_sweep(view, object, time)?);
    }
    writes.extend(changes);
    Ok(writes)
}

/// Sets the timer that removes an object's expired values when it gets no calls, unless it is already due by
/// `time`.
fn schedule_sweep(view: &dyn StateView, object: &str, time: u64) -> Result<Option<Write>, StateError> {
    let name = TimerName { key: object, name: EXPIRY_TIMER_NAME };
    let current = name.read(view)?;
    if current.is_some_and(|timer| timer.schedule.due.is_some_and(|due| due <= time)) {
        return Ok(None);
    }
    name.write(Some(&Timer::internal(time))).map(Some)
}

/// Reschedules the expiry timer after it fired, to continue the sweep or to wait for the next value to
/// expire.
pub fn reschedule_sweep(view: &dyn StateView, object: &str) -> Result<Write, StateError> {
    let name = TimerName { key: object, name: EXPIRY_TIMER_NAME };
    if let Some(watermark) = ExpiryWatermark::read(view, object)? {
        return name.write(Some(&Timer::internal(watermark.until)));
    }
    let index_range = expired_range(object, u64::MAX);
    let next = view.scan(&index_range.start, Some(&index_range.end), 1, 0)?;
    let next = next.first().and_then(|(row, _)| parse_index_row(object, row));
    name.write(next.map(|(time, _)| Timer::internal(time)).as_ref())
}

/// Splits a value's row key into its object and its key within the object. Returns `None` for internal rows.
fn split_value_row(row: &[u8]) -> Option<(&str, &[u8])> {
    match RowKind::from_row(row)? {
        RowKind::Value | RowKind::BucketValue => Some(("", row)),
        _ => {
            let object = object_of(row)?;
            Some((object, row.get(object.len() + 2..)?))
        }
    }
}
