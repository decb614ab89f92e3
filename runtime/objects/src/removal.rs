//! Removes ranges of an object's rows in bounded steps.

use std::ops::Range;

use bytes::Bytes;

use crate::inbox::InboxUpdate;
use crate::messages::PENDING;
use crate::rows::next_key;
use crate::scan::ScanMode;
use crate::state::{StateError, StateView, Write};

/// Maximum rows removed per step. A replica applies a whole batch before the next call's.
const STEP_ROWS_MAX: usize = 500;
/// Approximate bytes of rows read per step. A scan loads values too.
const READ_BYTES_MAX: usize = 1 << 20;
/// Approximate bytes of keys removed per step. A batch contains each key up to four times.
const KEY_BYTES_MAX: usize = 128 << 10;

/// Returns the removals of the next rows in `ranges`, which must be in key order, or `None` if no row
/// remains. Starts at `cursor` and advances it, which avoids scanning tombstones that are not yet flushed.
pub(crate) fn next_step(
    view: &dyn StateView,
    ranges: &[Range<Bytes>],
    cursor: &mut Bytes,
) -> Result<Option<InboxUpdate>, StateError> {
    step(ScanMode::Keys, view, ranges, cursor)
}

/// Like [`next_step`], but counts large values in full, because [history](crate::history) may copy them.
pub(crate) fn next_recorded_step(
    view: &dyn StateView,
    ranges: &[Range<Bytes>],
    cursor: &mut Bytes,
) -> Result<Option<InboxUpdate>, StateError> {
    step(ScanMode::Forward, view, ranges, cursor)
}

fn step(
    mode: ScanMode,
    view: &dyn StateView,
    ranges: &[Range<Bytes>],
    cursor: &mut Bytes,
) -> Result<Option<InboxUpdate>, StateError> {
    for range in ranges {
        let start = (&range.start).max(cursor);
        if *start >= range.end {
            continue;
        }
        let (mut writes, mut key_bytes) = (Vec::new(), 0);
        for (key, _) in mode.read(view, start, Some(&range.end), STEP_ROWS_MAX, READ_BYTES_MAX)? {
            key_bytes += key.len();
            writes.push(Write { key, value: None });
            if key_bytes >= KEY_BYTES_MAX {
                break;
            }
        }
        let Some(last) = writes.last() else { continue };
        *cursor = next_key(&last.key);
        let pending_delta = if last.key[0] == PENDING { -(writes.len() as isize) } else { 0 };
        return Ok(Some(InboxUpdate { writes, pending_delta }));
    }
    Ok(None)
}
