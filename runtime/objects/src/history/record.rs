//! Derives the images that must precede a write.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_protocol::history::PointCause;

use super::{Coverage, Floor, Head, HistoryBatch, Image, OBJECT_SHARE_DIVISOR, Point, encode, point_rows};
use crate::expiry::{decode_expiry, ttl_row};
use crate::parts::total_bytes;
use crate::rows::RowKind;
use crate::staged_restore::into_batches;
use crate::state::{StateError, StateView, Write};
use crate::timers::{self, TimerName};
use crate::{object, sql_pages};

/// The most points per object. Each page of a read scans all of them.
pub(super) const POINTS_MAX: u64 = 1_000;
/// The most bytes of images per write. They are held in memory, and the write waits for them.
const IMAGE_BYTES_MAX: u64 = 32 << 20;

/// The inputs of a recording other than the rows.
#[derive(Clone, Copy, Debug)]
pub struct RecordContext<'a> {
    pub key: &'a str,
    pub coverage: Coverage,
    pub now: u64,
    pub version: u64,
    /// `None` for a step of a switch, which continues the point of its commit.
    pub cause: Option<PointCause>,
    /// The workload's `history_bytes`.
    pub bytes_max: u64,
    /// The current size of the workload's history on the shard.
    pub shard_bytes: u64,
    /// A random number, in case the object has no history yet.
    pub new_id: u64,
}

/// The history rows of one write.
#[derive(Debug)]
pub struct Recording {
    /// The batches to log in order, before the write or as part of it. They stay true if the write fails.
    pub batches: Vec<HistoryBatch>,
    pub point: u64,
    /// Whether points were dropped to stay within a limit.
    pub has_dropped: bool,
}

/// Whether history covers a row of the workload's state.
pub fn is_recorded(row: &[u8]) -> bool {
    match RowKind::from_row(row) {
        Some(RowKind::ObjectValue) => true,
        Some(RowKind::Timer) => {
            TimerName::from_row(row).is_some_and(|timer| !timers::is_internal(timer.name))
        }
        _ => false,
    }
}

/// Returns the history rows for `writes`, or `None` if the write needs [`record_loss`] instead.
pub fn record(
    view: &dyn StateView,
    context: RecordContext<'_>,
    writes: &[Write],
) -> Result<Option<Recording>, StateError> {
    let RecordContext { key, coverage, now, version, cause, bytes_max, .. } = context;
    let mut stored = Head::read(view, key)?;
    let mut head = Head::current(stored.as_ref(), &coverage, context.new_id, now);
    let accepts_call = |point: &Point| {
        point.cause == PointCause::Handler && point.version == version && point.interval.contains(&now)
    };
    let new_point = match (cause, &head.open) {
        (None, None) => return Ok(None),
        (None, Some(_)) => None,
        (Some(PointCause::Handler), Some(open)) if accepts_call(open) => None,
        (Some(cause), _) => {
            let duration = if cause == PointCause::Handler { coverage.interval_ms() } else { 1 };
            Some(Point { interval: now..now + duration, version, cause, offset: head.recorded_bytes })
        }
    };
    let number = head.points.end - u64::from(new_point.is_none());
    let Some(rows) = point_writes(view, key, number, new_point.as_ref(), writes)? else { return Ok(None) };
    if rows.is_empty() {
        return Ok(Some(Recording { batches: Vec::new(), point: number, has_dropped: false }));
    }
    let bytes = total_bytes(&rows) as u64;
    let oldest = head.points.start;
    while head.recorded_bytes - head.dropped_bytes + bytes > bytes_max / OBJECT_SHARE_DIVISOR
        || number - head.points.start >= POINTS_MAX
    {
        if head.points.start == number {
            return Ok(None);
        }
        head.drop_oldest(view, key, now)?;
    }
    if context.shard_bytes + bytes > bytes_max {
        return Ok(None);
    }
    if let Some(point) = new_point {
        if head.points.is_empty() || point.interval.end < head.oldest_time {
            head.oldest_time = point.interval.end;
        }
        head.points.end += 1;
        head.open = Some(point);
    }
    let mut batches = Vec::new();
    for writes in into_batches(rows) {
        head.recorded_bytes += total_bytes(&writes) as u64;
        batches.push(HistoryBatch::new(key, stored.as_ref(), Some(&head), writes));
        stored = Some(head.clone());
    }
    Ok(Some(Recording { batches, point: number, has_dropped: head.points.start > oldest }))
}

/// Returns the rows that a write without images must include. Earlier states are refused afterwards.
pub fn record_loss(view: &dyn StateView, context: RecordContext<'_>) -> Result<HistoryBatch, StateError> {
    let RecordContext { key, coverage, now, version, new_id, .. } = context;
    let stored = Head::read(view, key)?;
    let mut head = Head::current(stored.as_ref(), &coverage, new_id, now);
    while !head.points.is_empty() {
        head.drop_oldest(view, key, now)?;
    }
    head.drop_all();
    head.floor.raise(Floor { since: now, version });
    head.oldest_time = now;
    Ok(HistoryBatch::new(key, stored.as_ref(), Some(&head), Vec::new()))
}

/// Returns the rows that a point lacks, or `None` if they exceed [`IMAGE_BYTES_MAX`].
fn point_writes(
    view: &dyn StateView,
    key: &str,
    number: u64,
    new_point: Option<&Point>,
    writes: &[Write],
) -> Result<Option<Vec<Write>>, StateError> {
    let area = point_rows(key, number);
    let prefix = object::prefix(key);
    let is_missing = |row: &Bytes| Ok::<_, StateError>(new_point.is_some() || view.get(row)?.is_none());
    let mut rows =
        Vec::from_iter(new_point.map(|point| Write { key: area.marker_row(), value: Some(encode(point)) }));
    let mut bytes = 0;
    for row in BTreeSet::from_iter(writes.iter().map(|write| &write.key).filter(|row| is_recorded(row))) {
        let own_row = row.strip_prefix(&prefix[..]).unwrap_or(row);
        if !is_missing(&area.row(own_row))? {
            continue;
        }
        let value = view.get(row)?;
        let may_expire = value.is_some() && sql_pages::key_in_bucket(own_row).is_none();
        let ttl = if may_expire { view.get(&ttl_row(row))? } else { None };
        let image = encode(&Image { value, expires_at: ttl.as_deref().and_then(decode_expiry) });
        let mut chunks = area.stage(own_row, &image);
        bytes += total_bytes(&chunks) as u64;
        if bytes > IMAGE_BYTES_MAX {
            return Ok(None);
        }
        let image_row = chunks.pop();
        // An interrupted attempt may have logged and counted some chunks.
        for chunk in chunks {
            if is_missing(&chunk.key)? {
                rows.push(chunk);
            }
        }
        rows.extend(image_row);
    }
    Ok(Some(rows))
}
