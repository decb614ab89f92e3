//! Atomic changes to one or more groups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;

use super::layout::{Group, Run, Slice, is_useless, unix_seconds};
use super::reserve::Purpose;
use super::row_cache::CachedRow;
use super::run_writer::RunWriter;
use super::table::{Entry, full_key};
use super::{GroupId, StateStore, StoreInner};
use crate::db::DbError;

/// A set of changes that become visible and durable together. Rows go to the disk as they are written, so a
/// transaction can be of any size. A group must not be in two transactions at once.
pub struct Transaction {
    store: Arc<StoreInner>,
    writer: RunWriter,
    changes: PendingChanges,
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.changes.0.keys()).finish()
    }
}

/// The changes by group. Dropping them lets the groups' caches accept reads again.
#[derive(Default)]
struct PendingChanges(BTreeMap<GroupId, GroupChange>);

#[derive(Default)]
struct GroupChange {
    /// The group at the time of its first change.
    old: Option<Arc<Group>>,
    /// The version that the group has when the transaction ends.
    version: u64,
    clears: bool,
    is_damaged: Option<bool>,
    growth: Option<i64>,
    cached_rows: Vec<CachedRow>,
}

impl Drop for PendingChanges {
    fn drop(&mut self) {
        for change in self.0.values() {
            change.old.iter().for_each(|old| old.cache.resume(change.version));
        }
    }
}

impl StateStore {
    /// Starts a transaction that frees space, here or in the write-ahead log. It may use the reserve.
    pub fn begin(&self) -> Transaction {
        self.begin_for(Purpose::Cleanup)
    }

    /// Starts a transaction that adds data, and that fails before the disk is completely full.
    pub fn begin_import(&self) -> Transaction {
        self.begin_for(Purpose::Import)
    }

    fn begin_for(&self, purpose: Purpose) -> Transaction {
        let writer = RunWriter::new(&self.inner, purpose);
        Transaction { store: Arc::clone(&self.inner), writer, changes: PendingChanges::default() }
    }
}

impl PendingChanges {
    fn of(&mut self, store: &StoreInner, group: GroupId) -> &mut GroupChange {
        self.0.entry(group).or_insert_with(|| {
            let old = store.group(group).inspect(|old| old.cache.suspend());
            GroupChange { version: old.as_ref().map_or(0, |old| old.version), old, ..GroupChange::default() }
        })
    }
}

impl Transaction {
    /// Sets or deletes a row. Rows must be written in the order of their groups and keys. After an error, the
    /// transaction must be dropped.
    pub fn write(&mut self, group: GroupId, key: &[u8], value: Option<Bytes>) -> Result<(), DbError> {
        let (change, entry) =
            (self.changes.of(&self.store, group), Entry { key: full_key(group, key), value });
        let old = change.old.as_ref().filter(|_| !change.clears);
        if let Some(Group { cache, .. }) = old.map(Arc::as_ref) {
            change.cached_rows.extend(self.store.rows.invalidate(cache, key, entry.value.as_deref()));
            if entry.value.is_some() {
                cache.fill(&entry.key);
            }
        }
        if is_useless(&entry, old.map_or(&[], |old| &old.runs)) { Ok(()) } else { self.writer.push(entry) }
    }

    /// Records by how much the writes change the weight of a group's rows, which tells compaction how much
    /// they replace. Without this, they count as new rows.
    pub fn record_growth(&mut self, group: GroupId, growth: i64) {
        self.changes.of(&self.store, group).growth = Some(growth);
    }

    /// Deletes all earlier rows of a group, in constant time. It must precede the group's other changes.
    pub fn clear(&mut self, group: GroupId) {
        self.changes.of(&self.store, group).clears = true;
    }

    /// Marks a group as damaged, or accepts its loss. After an accepted loss, the rows that were in a damaged
    /// block are missing or have an earlier value.
    pub fn set_damaged(&mut self, group: GroupId, is_damaged: bool) {
        self.changes.of(&self.store, group).is_damaged = Some(is_damaged);
    }

    /// Makes the changes durable and visible. After [`DbError::NoSpace`], nothing has changed.
    pub fn commit(self) -> Result<(), DbError> {
        let Transaction { store, writer, mut changes } = self;
        if changes.0.is_empty() {
            return Ok(());
        }
        let (mut slices, now) = (writer.finish()?, unix_seconds(SystemTime::now()));
        for (id, _) in changes.0.iter().filter(|(_, change)| change.is_damaged == Some(false)) {
            store.salvage(*id)?;
        }
        store.commit(|layout| {
            for (id, change) in &changes.0 {
                let group = Arc::make_mut(layout.groups.entry(*id).or_default());
                change.apply(group, slices.remove(id), now);
            }
        })?;
        for change in changes.0.values_mut() {
            change.version += 1;
            if let Some(old) = &change.old {
                change.cached_rows.drain(..).for_each(|row| store.rows.insert(&old.cache, row));
            }
        }
        Ok(())
    }
}

impl GroupChange {
    fn apply(&self, group: &mut Group, slices: Option<Vec<Slice>>, now: u64) {
        if self.clears {
            *group = Group::default();
        }
        if let Some(is_damaged) = self.is_damaged {
            (group.is_damaged, group.cache) = (is_damaged, Arc::default());
        }
        let keeps_cache = self.old.as_ref().is_some_and(|old| Arc::ptr_eq(&old.cache, &group.cache));
        (group.version, group.written_at) = (if keeps_cache { self.version + 1 } else { 0 }, now);
        if let Some(slices) = slices {
            let weight: u64 = slices.iter().map(|slice| slice.size.weight).sum();
            let garbage =
                self.growth.map_or(0, |growth| weight.saturating_add_signed(growth.saturating_neg()));
            group.runs.push(Run { slices, garbage, written_at: now });
        }
    }
}
