//! Restore points, from which an operator can read an object's earlier states. `docs/design/history.md`
//! describes the design.
//!
//! ```text
//! 0x0f, 0x0b                                          the shard's `Coverage`
//! 0x0f, 0x0b, object key, 0x00                        the object's `Head`
//! 0x0f, 0x0c, object key, 0x00, number (8 bytes)      a `Point`
//! the same, then as in a staging area                 the `Image` of a row before its first write in the
//! point
//! ```
//!
//! The invariant: every change to a value, page or guest timer is logged with or after the row's image under
//! the newest point, or in a batch that drops all points. The state at a point is therefore each row's oldest
//! image from that point on, or else the live row.
//!
//! Changes to one object's history must not overlap. Reading pages needs no lock.

mod changes;
mod prune;
mod read;
mod record;
mod select;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shardloom_protocol::history::PointCause;

pub(crate) use self::changes::ImageCursor;
pub use self::changes::close_point;
pub use self::prune::{PruneStep, needs_pruning, prune};
pub use self::read::read_page;
pub use self::record::{RecordContext, Recording, is_recorded, record, record_loss};
pub use self::select::{HistoryError, Selection, check_state, has_written, list, select};
use crate::rows::{HISTORY_HEADS, HISTORY_POINTS, next_key};
use crate::staged_restore::staging_area::StagingArea;
use crate::state::{StateError, StateView, Write};

/// The longest retention. Deleted data stays on disk for that long, and backups serve older needs.
pub const RETENTION_SECONDS_MAX: u32 = 7 * 86_400;
/// The default of `history_bytes`: four times that of `state_bytes`, so that one object's share holds an
/// object that fills its shard.
pub const HISTORY_BYTES_DEFAULT: u64 = 1 << 30;
/// One object may use `history_bytes` divided by this, so that it cannot displace its neighbours.
pub const OBJECT_SHARE_DIVISOR: u64 = 4;
/// The intervals per retention: five minutes for a day. A row has at most one image per interval.
const INTERVALS: u64 = 288;
/// The rows and bytes per scan.
const PAGE: (usize, usize) = (500, 1 << 20);

/// The row that turns recording on for a workload on one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// A random number. Heads with another one predate a gap in the recording.
    pub id: u64,
    pub retention_ms: u64,
    /// Applies to objects without a head.
    pub floor: Floor,
}

/// The bound below which history is incomplete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    /// The oldest time that can be read.
    pub since: u64,
    /// The highest version whose first write may be missing.
    pub version: u64,
}

/// The summary of one object's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    coverage: u64,
    /// A random number, so that a reader notices if the history was erased.
    id: u64,
    floor: Floor,
    /// The numbers of the points that can be read.
    points: Range<u64>,
    /// The newest point, if it accepts more writes.
    open: Option<Point>,
    /// The time from which the retention of the oldest point counts, or that of the head if it has none.
    oldest_time: u64,
    /// The total size of all points so far.
    recorded_bytes: u64,
    /// The part of `recorded_bytes` that belongs to dropped points.
    dropped_bytes: u64,
    /// The part of `dropped_bytes` whose rows are deleted.
    deleted_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Point {
    /// Contains the times of all writes under this point.
    interval: Range<u64>,
    version: u64,
    cause: PointCause,
    /// The head's `recorded_bytes` when the point started.
    offset: u64,
}

/// The contents of a row.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) value: Option<Bytes>,
    pub(crate) expires_at: Option<u64>,
}

/// Changes to history rows that must be logged together.
#[derive(Clone, Debug, Default)]
pub struct HistoryBatch {
    pub writes: Vec<Write>,
    /// The change in the size of the shard's history.
    pub growth: i64,
}

impl Floor {
    pub fn raise(&mut self, other: Floor) {
        self.since = self.since.max(other.since);
        self.version = self.version.max(other.version);
    }
}

impl Coverage {
    pub fn read(view: &dyn StateView) -> Result<Option<Coverage>, StateError> {
        view.get(&HISTORY_HEADS)?.as_deref().map(decode).transpose()
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Coverage, StateError> {
        decode(value)
    }

    /// Returns the write that sets or removes the row.
    pub fn write(coverage: Option<&Coverage>) -> Write {
        Write { key: Bytes::from_static(&HISTORY_HEADS), value: coverage.map(encode) }
    }

    pub fn interval_ms(&self) -> u64 {
        (self.retention_ms / INTERVALS).max(1)
    }

    /// Changes the retention. A longer one does not bring back times that have expired.
    #[must_use]
    pub fn with_retention(mut self, retention_ms: u64, now: u64) -> Coverage {
        self.floor.raise(Floor { since: self.cutoff(now), version: 0 });
        Coverage { retention_ms, ..self }
    }

    fn cutoff(&self, now: u64) -> u64 {
        now.saturating_sub(self.retention_ms)
    }
}

impl Head {
    pub fn read(view: &dyn StateView, key: &str) -> Result<Option<Head>, StateError> {
        view.get(&head_row(key))?.as_deref().map(decode).transpose()
    }

    /// Returns the stored head if it belongs to `coverage`, and otherwise one without points.
    fn current(stored: Option<&Head>, coverage: &Coverage, new_id: u64, now: u64) -> Head {
        let mut head = match stored {
            Some(head) if head.coverage == coverage.id => return head.clone(),
            Some(head) => head.clone(),
            // Numbers start at a random thousand, so that a number from another object is rarely valid.
            None => Head { points: 0..new_id % 1_000 * 1_000, ..Head::default() },
        };
        head.drop_all();
        Head { coverage: coverage.id, id: new_id, floor: coverage.floor, oldest_time: now, ..head }
    }

    /// Whether a point exists, has been dropped, or is the next one.
    pub(crate) fn has_reached(&self, point: u64) -> bool {
        point <= self.points.end
    }

    /// Returns the size of the object's history rows, including dropped points and the head.
    pub fn stored_bytes(&self, key: &str) -> u64 {
        self.recorded_bytes.saturating_sub(self.deleted_bytes)
            + (head_row(key).len() + encode(self).len()) as u64
    }

    /// Drops the oldest point, and raises the floor above its writes.
    fn drop_oldest(&mut self, view: &dyn StateView, key: &str, now: u64) -> Result<(), StateError> {
        let Point { interval, version, cause, .. } = Point::read(view, key, self.points.start)?;
        self.floor.raise(Floor {
            since: if interval.contains(&now) { now } else { interval.end },
            version: if cause.is_by_version() { version } else { 0 },
        });
        self.points.start += 1;
        if self.points.is_empty() {
            self.open = None;
            self.dropped_bytes = self.recorded_bytes;
        } else {
            let oldest = Point::read(view, key, self.points.start)?;
            self.oldest_time = oldest.interval.end;
            self.dropped_bytes = oldest.offset;
        }
        Ok(())
    }

    /// Drops all points. It also skips a number, which a reader of the current state may be using.
    fn drop_all(&mut self) {
        self.points = self.points.end + 1..self.points.end + 1;
        self.open = None;
        self.dropped_bytes = self.recorded_bytes;
    }
}

impl Point {
    fn read(view: &dyn StateView, key: &str, number: u64) -> Result<Point, StateError> {
        let row = view.get(&point_rows(key, number).marker_row())?;
        decode(&row.ok_or_else(|| StateError::new("a restore point is missing"))?)
    }
}

impl HistoryBatch {
    /// Adds the change of the head to `writes`.
    fn new(key: &str, old: Option<&Head>, new: Option<&Head>, mut writes: Vec<Write>) -> HistoryBatch {
        if old != new {
            writes.push(Write { key: head_row(key), value: new.map(encode) });
        }
        let bytes = |head: Option<&Head>| head.map_or(0, |head| head.stored_bytes(key) as i64);
        HistoryBatch { writes, growth: bytes(new) - bytes(old) }
    }
}

/// Whether a row belongs to history. Such rows count towards no state limit, and backups omit them.
pub fn is_history_row(row: &[u8]) -> bool {
    row.starts_with(&HISTORY_HEADS) || row.starts_with(&HISTORY_POINTS)
}

/// Returns the object that a head, a point or an image belongs to.
pub(crate) fn object_of(row: &[u8]) -> Option<&str> {
    str::from_utf8(row.get(HISTORY_HEADS.len()..)?.split(|byte| *byte == 0).next()?).ok()
}

/// Returns a head as it is stored on a shard whose recording has the ID `to`. One that predates a gap in the
/// recording `from` stays outdated.
pub(crate) fn move_head(value: &[u8], from: u64, to: u64) -> Result<Bytes, StateError> {
    let head: Head = decode(value)?;
    Ok(encode(&Head { coverage: if head.coverage == from { to } else { !to }, ..head }))
}

/// Returns up to `count` heads, from the object `start` on.
pub fn heads(view: &dyn StateView, start: &str, count: usize) -> Result<Vec<(String, Head)>, StateError> {
    let parse = |(row, value): (Bytes, Bytes)| {
        Ok((String::from_utf8_lossy(&row[HISTORY_HEADS.len()..row.len() - 1]).into_owned(), decode(&value)?))
    };
    view.scan(&head_row(start), Some(&HISTORY_POINTS), count, usize::MAX)?.into_iter().map(parse).collect()
}

pub(crate) fn head_range() -> Range<Bytes> {
    next_key(&HISTORY_HEADS)..Bytes::from_static(&HISTORY_POINTS)
}

fn head_row(key: &str) -> Bytes {
    [&HISTORY_HEADS, key.as_bytes(), &[0]].concat().into()
}

fn point_rows(key: &str, number: u64) -> StagingArea {
    StagingArea::with_prefix([&HISTORY_POINTS, key.as_bytes(), &[0], &number.to_be_bytes()].concat().into())
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("history rows are serializable").into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StateError> {
    postcard::from_bytes(bytes)
        .map_err(|error| StateError::new(format!("a history row is corrupt: {error:?}")))
}
