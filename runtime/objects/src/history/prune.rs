//! Deletes the rows of expired and dropped points, in bounded steps.

use bytes::Bytes;

use super::{Coverage, Floor, Head, HistoryBatch, PAGE, Point, point_rows};
use crate::rows::next_key;
use crate::state::{StateError, StateView, Write};

/// The rows that one step deletes. Even the longest keys then fit in a log entry.
const STEP_ROWS_MAX: usize = 400;

#[derive(Debug)]
pub struct PruneStep {
    pub batch: HistoryBatch,
    /// Set if the batch deletes the head. The coverage's floor must then be raised to this in the same batch.
    pub floor: Option<Floor>,
}

pub fn needs_pruning(head: &Head, coverage: Option<&Coverage>, now: u64) -> bool {
    let is_current =
        |coverage: &Coverage| coverage.id == head.coverage && head.oldest_time >= coverage.cutoff(now);
    head.deleted_bytes < head.dropped_bytes || !coverage.is_some_and(is_current)
}

/// Returns the next step, or `None` if nothing is left to do. Without `coverage`, the steps delete the
/// object's whole history. `cursor` starts empty, and skips the rows that earlier steps have deleted.
pub fn prune(
    view: &dyn StateView,
    key: &str,
    coverage: Option<&Coverage>,
    now: u64,
    cursor: &mut Bytes,
) -> Result<Option<PruneStep>, StateError> {
    let Some(stored) = Head::read(view, key)? else { return Ok(None) };
    let mut head = stored.clone();
    let cutoff =
        coverage.filter(|coverage| coverage.id == head.coverage).map(|coverage| coverage.cutoff(now));
    match cutoff {
        Some(cutoff) => drop_expired(view, key, &mut head, cutoff, now)?,
        None => head.drop_all(),
    }
    let end = point_rows(key, head.points.start).marker_row();
    let scan = |start: &[u8]| view.scan(start, Some(&end), STEP_ROWS_MAX, PAGE.1);
    let mut rows = if !cursor.is_empty() && *cursor < end { scan(cursor)? } else { Vec::new() };
    if rows.is_empty() {
        rows = scan(&point_rows(key, 0).marker_row())?;
    }
    // A recent floor would make the shard refuse times that other objects still have.
    let is_idle = cutoff.is_none_or(|cutoff| head.oldest_time.max(head.floor.since) < cutoff);
    if rows.is_empty() && head.points.is_empty() && is_idle {
        let batch = HistoryBatch::new(key, Some(&stored), None, Vec::new());
        return Ok(Some(PruneStep { batch, floor: cutoff.map(|_| head.floor) }));
    }
    *cursor = rows.last().map(|(row, _)| next_key(row)).unwrap_or_default();
    head.deleted_bytes += rows.iter().map(|(row, value)| (row.len() + value.len()) as u64).sum::<u64>();
    let removals = rows.into_iter().map(|(key, _)| Write { key, value: None }).collect();
    let batch = HistoryBatch::new(key, Some(&stored), Some(&head), removals);
    Ok((!batch.writes.is_empty()).then_some(PruneStep { batch, floor: None }))
}

fn drop_expired(
    view: &dyn StateView,
    key: &str,
    head: &mut Head,
    cutoff: u64,
    now: u64,
) -> Result<(), StateError> {
    for number in head.points.clone() {
        let Point { interval, .. } = Point::read(view, key, number)?;
        if interval.end < cutoff {
            while head.points.start <= number {
                head.drop_oldest(view, key, now)?;
            }
        } else if interval.start <= now {
            // A point from a clock that was ahead expires with the first one after it.
            head.oldest_time = interval.end;
            break;
        }
    }
    Ok(())
}
