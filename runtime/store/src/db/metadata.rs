//! The metadata that a database stores about its contents: the summary and the group counters.

use std::collections::BTreeMap;
use std::path::Path;

use super::counters::{GroupCounters, RowCounters, RowGrouping};
use super::error::DbError;
use super::summary::{DbSummary, SUMMARY_KEY};
use super::{CRC_BYTES, crc, verify_crc};

/// The in-memory metadata of an open database.
#[derive(Clone, Debug)]
pub(super) struct DbMetadata {
    pub(super) summary: DbSummary,
    /// Present if the rows belong to groups.
    pub(super) counters: Option<GroupCounters>,
    /// The approximate total size of the rows.
    pub(super) bytes: i64,
}

/// The changes that one batch makes to the metadata.
#[derive(Debug)]
pub(super) struct MetadataUpdate {
    total: RowCounters,
    groups: BTreeMap<Vec<u8>, RowCounters>,
    /// The change in the total size of the rows.
    pub(super) bytes: i64,
}

impl DbMetadata {
    /// Starts the metadata update for a batch.
    pub(super) fn begin_update(&self) -> MetadataUpdate {
        MetadataUpdate { total: self.summary.total, groups: BTreeMap::new(), bytes: 0 }
    }

    fn group<'a>(&self, full_key: &'a [u8]) -> Option<&'a [u8]> {
        self.counters.as_ref().and_then(|counters| counters.grouping.row_group(full_key))
    }

    fn group_counters(&self, group: &[u8]) -> Option<RowCounters> {
        self.counters.as_ref().and_then(|counters| counters.stored_counters.get(group)).copied()
    }

    /// Returns the checksum that a row was counted with. It is not verified in a damaged group, whose rows
    /// are only ever deleted.
    pub(super) fn stored_crc(
        &self,
        dir: &Path,
        full_key: &[u8],
        stored_value: &[u8],
    ) -> Result<u32, DbError> {
        let is_damaged =
            |group: &[u8]| self.counters.as_ref().is_some_and(|counters| counters.damaged.contains(group));
        match stored_value.first_chunk::<CRC_BYTES>() {
            Some(crc) if self.group(full_key).is_some_and(is_damaged) => Ok(u32::from_le_bytes(*crc)),
            _ => verify_crc(dir, full_key, stored_value),
        }
    }

    /// Adds the metadata update to the batch that changes the rows, and returns the new summary.
    pub(super) fn write_update(&self, update: &MetadataUpdate, batch: &mut sled::Batch) -> DbSummary {
        let mut total = update.total;
        for (group, row_counters) in &update.groups {
            let key = RowGrouping::counters_key(group);
            if let Some(old) = self.group_counters(group) {
                total.remove(crc(&key, &old.encode()));
            }
            if *row_counters == RowCounters::default() {
                batch.remove(key);
            } else {
                let value = row_counters.encode();
                let crc = crc(&key, &value);
                total.add(crc);
                batch.insert(key, [&crc.to_le_bytes()[..], &value].concat());
            }
        }
        let summary = DbSummary { total, ..self.summary.clone() };
        batch.insert(SUMMARY_KEY, summary.encode());
        summary
    }

    /// Applies the update to the in-memory metadata, after the batch has been written.
    pub(super) fn commit_update(&mut self, update: MetadataUpdate, summary: DbSummary) {
        self.summary = summary;
        self.bytes += update.bytes;
        let Some(counters) = &mut self.counters else { return };
        for (group, row_counters) in update.groups {
            if row_counters == RowCounters::default() {
                counters.stored_counters.remove(&group);
                counters.damaged.remove(&group);
            } else {
                counters.stored_counters.insert(group, row_counters);
            }
        }
    }
}

impl DbMetadata {
    /// Marks a group as no longer damaged.
    pub(super) fn clear_damage(&mut self, group: &[u8]) {
        if let Some(counters) = &mut self.counters {
            counters.damaged.remove(group);
        }
    }
}

impl MetadataUpdate {
    fn change(&mut self, metadata: &DbMetadata, full_key: &[u8], change: impl Fn(&mut RowCounters)) {
        change(&mut self.total);
        if let Some(group) = metadata.group(full_key) {
            let current_counters = || metadata.group_counters(group).unwrap_or_default();
            change(self.groups.entry(group.to_vec()).or_insert_with(current_counters));
        }
    }

    /// Counts an inserted row.
    pub(super) fn add(&mut self, metadata: &DbMetadata, full_key: &[u8], crc: u32) {
        self.change(metadata, full_key, |row_counters| row_counters.add(crc));
    }

    /// Counts a removed row.
    pub(super) fn remove(&mut self, metadata: &DbMetadata, full_key: &[u8], crc: u32) {
        self.change(metadata, full_key, |row_counters| row_counters.remove(crc));
    }

    /// Resets a group's counters. An empty group is complete, whatever was missing from it.
    pub(super) fn clear_group(&mut self, metadata: &DbMetadata, group: &[u8]) {
        let remaining =
            self.groups.remove(group).or_else(|| metadata.group_counters(group)).unwrap_or_default();
        self.total = self.total.minus(remaining);
        self.groups.insert(group.to_vec(), RowCounters::default());
    }
}
