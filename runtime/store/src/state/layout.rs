//! The runs of all groups. A layout is immutable, and each commit publishes a new one.

use std::collections::BTreeMap;
use std::ops::{AddAssign, Range, SubAssign};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::row_cache::GroupCache;
use super::table::{Access, Entry, GROUP_BYTES, TableFile};
use super::{GroupId, ReadError, WeighFn};

#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    pub(super) groups: BTreeMap<GroupId, Arc<Group>>,
}

/// A table, and the size of the entries in it that belong to a run.
#[derive(Debug)]
pub(super) struct TableUsage {
    pub(super) table: Arc<TableFile>,
    pub(super) used_bytes: u64,
    /// Whether the table is retained only for its [incomplete](Slice::is_incomplete) slices.
    pub(super) is_damaged: bool,
}

impl Layout {
    pub(super) fn caches(&self) -> impl Iterator<Item = &GroupCache> {
        self.groups.values().map(|group| &*group.cache)
    }

    /// Returns the tables in use, by ID.
    pub(super) fn tables(&self) -> BTreeMap<u64, TableUsage> {
        let mut tables = BTreeMap::new();
        for slice in self.groups.values().flat_map(|group| group.slices()) {
            let unused = || TableUsage { table: Arc::clone(&slice.table), used_bytes: 0, is_damaged: true };
            let usage = tables.entry(slice.table.info.id).or_insert_with(unused);
            usage.used_bytes += slice.size.bytes;
            usage.is_damaged &= slice.is_incomplete;
        }
        tables
    }

    /// Panics if a read could miss an entry, or a merge could lose one.
    pub(super) fn assert_invariants(&self) {
        for (id, group) in &self.groups {
            for run in &group.runs {
                assert!(!run.slices.is_empty(), "group {id} has an empty run");
                assert!(run.slices.is_sorted_by(|a, b| a.start < b.start), "group {id} has an unsorted run");
            }
            for slice in group.slices() {
                assert!(
                    slice.start.starts_with(&id.to_be_bytes()),
                    "group {id} has a slice of another group"
                );
                assert!(group.is_damaged || !slice.is_incomplete, "group {id} hides a loss");
            }
            let bounds = group.merges.iter().flat_map(|merge| [merge.runs.start, merge.runs.end]);
            assert!(bounds.chain([group.runs.len()]).is_sorted(), "the merges of group {id} overlap");
        }
    }

    /// Returns a group for modification, unless it was cleared after `old` was read.
    pub(super) fn group_mut(&mut self, id: GroupId, old: &Group) -> Option<&mut Group> {
        self.groups.get_mut(&id).filter(|group| group.instance == old.instance).map(Arc::make_mut)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    /// From the oldest to the newest. None is empty.
    pub(super) runs: Vec<Run>,
    pub(super) is_damaged: bool,
    /// The merges in progress. Each covers newer runs than the one before it. They are not stored, because
    /// the runs are valid after every step.
    pub(super) merges: Vec<MergeProgress>,
    /// Distinguishes this group from earlier ones with the same ID.
    pub(super) instance: Instance,
    pub(super) cache: Arc<GroupCache>,
    /// The number of transactions since the cache was created.
    pub(super) version: u64,
    /// The time of the last transaction, in Unix seconds.
    pub(super) written_at: u64,
}

/// An identity that is equal only to its clones.
#[derive(Clone, Debug, Default)]
pub(super) struct Instance(Arc<()>);

impl PartialEq for Instance {
    fn eq(&self, other: &Instance) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Group {
    pub(super) fn slices(&self) -> impl Iterator<Item = &Slice> {
        self.runs.iter().flat_map(|run| &run.slices)
    }
}

/// A merge of adjacent runs into the oldest of them.
#[derive(Clone, Debug)]
pub(super) struct MergeProgress {
    pub(super) runs: Range<usize>,
    /// The first key that is not merged yet.
    pub(super) cursor: Bytes,
}

/// Entries in key order, with at most one for each key.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) slices: Vec<Slice>,
    /// The weight that merging this run with all older ones would free.
    pub(super) garbage: u64,
    /// The time of the run's oldest write, in Unix seconds.
    pub(super) written_at: u64,
}

impl Run {
    pub(super) fn bytes(&self) -> u64 {
        self.slices.iter().map(|slice| slice.size.bytes).sum()
    }

    /// Returns the index of the slice that would hold `key`, or `None` if the key precedes the run.
    pub(super) fn slice_of(&self, key: &[u8]) -> Option<usize> {
        self.slices.partition_point(|slice| slice.start <= key).checked_sub(1)
    }
}

/// Returns the newest value of a key in these runs.
pub(super) fn get(runs: &[Run], key: &[u8], access: Access) -> Result<Option<Bytes>, ReadError> {
    for run in runs.iter().rev() {
        if let Some(index) = run.slice_of(key)
            && let Some(entry) = run.slices[index].table.get(key, access)?
        {
            return Ok(entry.value);
        }
    }
    Ok(None)
}

/// Returns whether an entry is a tombstone that hides nothing in the older runs. Dropping these early keeps
/// queues, whose rows are short-lived, cheap to scan.
pub(super) fn is_useless(entry: &Entry, older_runs: &[Run]) -> bool {
    entry.value.is_none() && matches!(get(older_runs, &entry.key, Access::Bulk), Ok(None))
}

/// A group's entries in one table, from `start` on. Earlier entries were merged into another slice.
#[derive(Clone, Debug)]
pub(super) struct Slice {
    pub(super) table: Arc<TableFile>,
    pub(super) start: Bytes,
    pub(super) size: Size,
    /// Whether the table has lost some of the entries. The group is then damaged, and keeps the slice in case
    /// the file is restored.
    pub(super) is_incomplete: bool,
}

/// The size of a set of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Size {
    pub(super) entries: u64,
    /// The length of the keys and values.
    pub(super) bytes: u64,
    /// The size according to the [`WeighFn`].
    pub(super) weight: u64,
}

impl Size {
    pub(super) fn of(entry: &Entry, weigh: WeighFn) -> Size {
        let value_bytes = entry.value.as_ref().map_or(0, Bytes::len);
        let weight = weigh(&entry.key[GROUP_BYTES..], value_bytes);
        Size { entries: 1, bytes: (entry.key.len() + value_bytes) as u64, weight }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.weight += other.weight;
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Size) {
        self.entries -= other.entries;
        self.bytes -= other.bytes;
        // A later build may weigh differently.
        self.weight = self.weight.saturating_sub(other.weight);
    }
}

pub(super) fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs())
}
