//! The rows that say when values expire, as they change with the values.

use bytes::Bytes;

use crate::expiry::{Gone, by_time, expired_until, of_row, of_value, time_of, value_of};
use crate::object::object_of;
use crate::rows::Kind;
use crate::state::{StateError, StateView, Write};
use crate::timers::{EXPIRING, Timer, TimerName};

/// What a call changes, with the rows that say when values expire. Whatever is written over, or removed, does not any more.
///
/// # Errors
/// The state cannot be read.
pub fn with_expiry(view: &dyn StateView, writes: Vec<Write>) -> Result<Vec<Write>, StateError> {
    let (times, mut writes): (Vec<Write>, Vec<Write>) =
        writes.into_iter().partition(|write| value_of(&write.key).is_some());
    let (mut changes, mut first) = (Vec::new(), None);
    for write in &writes {
        let Some((object, key)) = place(&write.key) else { continue };
        let row = of_value(&write.key);
        let before = view.get(&row)?.as_deref().and_then(time_of);
        let set = times.iter().find(|time| time.key == row);
        let now = set.and_then(|set| time_of(set.value.as_deref()?));
        if let Some(before) = before {
            changes.push(Write { key: by_time(object, before, key), value: None });
        }
        match now {
            Some(now) => {
                // By a clock that is behind that of a sweep, the value would be gone before its time.
                let now = Gone::read(view, object)?.map_or(now, |gone| now.max(gone.until.saturating_add(1)));
                changes.push(Write { key: by_time(object, now, key), value: Some(Bytes::new()) });
                changes.push(Write { key: row, value: Some(Bytes::copy_from_slice(&now.to_be_bytes())) });
                first = first.min(Some((now, object))).or(Some((now, object)));
            }
            None if before.is_some() => changes.push(Write { key: row, value: None }),
            None => {}
        }
    }
    if let Some((time, object)) = first {
        changes.extend(alarm(view, object, time)?);
    }
    writes.extend(changes);
    Ok(writes)
}

/// The timer by which an object's values go although nobody calls it, unless it is due early enough.
fn alarm(view: &dyn StateView, object: &str, time: u64) -> Result<Option<Write>, StateError> {
    let name = TimerName { key: object, name: EXPIRING };
    let known = name.read(view)?;
    if known.is_some_and(|timer| timer.schedule.due.is_some_and(|due| due <= time)) {
        return Ok(None);
    }
    name.write(Some(&Timer::of_host(time))).map(Some)
}

/// What becomes of that timer once it has fired: it goes on with the sweep, or waits for the next value
/// that expires.
///
/// # Errors
/// The state cannot be read.
pub fn next_alarm(view: &dyn StateView, object: &str) -> Result<Write, StateError> {
    let name = TimerName { key: object, name: EXPIRING };
    if let Some(gone) = Gone::read(view, object)? {
        return name.write(Some(&Timer::of_host(gone.until)));
    }
    let all = expired_until(object, u64::MAX);
    let next = view.scan(&all.start, Some(&all.end), 1, 0)?;
    let next = next.first().and_then(|(row, _)| of_row(object, row));
    name.write(next.map(|(time, _)| Timer::of_host(time)).as_ref())
}

/// Whose value a row of the state is, and its key within the object; none for rows that are not guests'.
fn place(row: &[u8]) -> Option<(&str, &[u8])> {
    match Kind::of(row)? {
        Kind::Value | Kind::BucketValue => Some(("", row)),
        _ => {
            let object = object_of(row)?;
            Some((object, row.get(object.len() + 2..)?))
        }
    }
}
