//! Point reads and scans.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::layout::{self, Group};
use super::merge::{Direction, Merge};
use super::table::{Access, GROUP_BYTES, full_key, group_end};
use super::{GroupId, ReadError, StateStore};
use crate::db::DbError;

/// A scan that skips this many entries before its first row caches that range as empty.
const GAP_ENTRIES_MIN: usize = 16;

/// The range and the limits of a scan.
#[derive(Clone, Copy, Debug)]
pub struct Scan<'a> {
    pub start: &'a [u8],
    /// Exclusive. `None` is the end of the group.
    pub end: Option<&'a [u8]>,
    pub direction: Direction,
    pub rows_max: usize,
    /// The row that brings the keys and values to this size is the last one.
    pub bytes_max: usize,
    /// Whether the rows are unlikely to be read again, so that they should not be cached.
    pub is_bulk: bool,
}

impl Scan<'_> {
    /// A forward scan of a whole group.
    pub const ALL: Scan<'static> = Scan {
        start: &[],
        end: None,
        direction: Direction::Forward,
        rows_max: usize::MAX,
        bytes_max: usize::MAX,
        is_bulk: false,
    };
}

impl StateStore {
    /// Returns the result of [`StateStore::get`] if it is known without reading a table. Never blocks.
    pub fn get_cached(&self, group: GroupId, key: &[u8]) -> Option<Option<Bytes>> {
        match self.inner.layout.read().groups.get(&group) {
            None => Some(None),
            Some(group) if group.is_damaged => None,
            Some(group) => self.inner.rows.get(&group.cache, key),
        }
    }

    /// Returns the value of a key. Fails with [`DbError::Damaged`] if the group has lost rows.
    pub fn get(&self, id: GroupId, key: &[u8]) -> Result<Option<Bytes>, DbError> {
        if let Some(value) = self.get_cached(id, key) {
            return Ok(value);
        }
        let full_key = full_key(id, key);
        self.inner.with_repair(|| {
            let Some(group) = self.intact_group(id)? else { return Ok(None) };
            let value = layout::get(&group.runs, &full_key, Access::Cached)?;
            self.inner.rows.add(&group.cache, group.version, key, value.as_deref());
            Ok(value)
        })
    }

    /// Returns the rows in a range. A result below both limits reaches the end of the range. Fails with
    /// [`DbError::Damaged`] if the group has lost rows.
    pub fn scan(&self, id: GroupId, scan: Scan<'_>) -> Result<Vec<(Bytes, Bytes)>, DbError> {
        let end = scan.end.map_or_else(|| group_end(id), |end| full_key(id, end));
        let keys = full_key(id, scan.start)..end;
        self.inner.with_repair(|| match self.intact_group(id)? {
            Some(group) => scan_group(&group, keys.clone(), scan),
            None => Ok(Vec::new()),
        })
    }

    fn intact_group(&self, id: GroupId) -> Result<Option<Arc<Group>>, DbError> {
        match self.inner.group(id) {
            Some(group) if group.is_damaged => {
                Err(DbError::damaged(self.inner.dir(), "a table with rows of this shard failed verification"))
            }
            group => Ok(group),
        }
    }
}

fn scan_group(
    group: &Group,
    mut keys: Range<Bytes>,
    scan: Scan<'_>,
) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    group.cache.trim(&mut keys);
    if keys.is_empty() || scan.rows_max == 0 {
        return Ok(Vec::new());
    }
    let access = if scan.is_bulk { Access::Bulk } else { Access::Cached };
    let mut merge = Merge::new(&group.runs, keys.clone(), scan.direction, access)?;
    let (mut rows, mut bytes, mut skipped) = (Vec::new(), 0, 0);
    while let Some(entry) = merge.next(|_, _| ())? {
        let Some(value) = entry.value else {
            skipped += usize::from(rows.is_empty());
            continue;
        };
        if rows.is_empty() && skipped >= GAP_ENTRIES_MIN {
            match scan.direction {
                Direction::Forward => keys.end = entry.key.clone(),
                Direction::Reverse => keys.start = [&entry.key, &[0][..]].concat().into(),
            }
        }
        let key = entry.key.slice(GROUP_BYTES..);
        bytes += key.len() + value.len();
        rows.push((key, value));
        if rows.len() >= scan.rows_max || bytes >= scan.bytes_max {
            break;
        }
    }
    if skipped >= GAP_ENTRIES_MIN {
        group.cache.add_gap(group.version, keys);
    }
    Ok(rows)
}
