//! Measures the rows of a backup as an owner would measure them against `state_bytes`.

use crate::feed::is_feed_row;
use crate::replies;
use crate::staged_restore::is_staging_row;

/// Returns the bytes of a row that count towards `state_bytes`. Idempotency records, feeds and staged
/// restores do not count.
pub fn metered_bytes(row: &[u8], value: &[u8]) -> u64 {
    let is_reply = row.first().is_some_and(|kind| replies::KINDS.contains(kind));
    if is_reply || is_feed_row(row) || is_staging_row(row) { 0 } else { (row.len() + value.len()) as u64 }
}
