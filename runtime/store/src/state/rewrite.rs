//! Replaces a table with a copy of its intact blocks that are still in use.
//!
//! The data blocks are read in sequence, so damage to the index, the filter or the footer loses nothing. The
//! manifest has the number of entries in each slice, which shows exactly which groups have lost some.
//!
//! Such a group keeps its slice of the old table until it is cleared or its loss is accepted. Nothing is
//! final before then: if the file is intact again at a later start, so is the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lsm_tree::CompressionType;
use lsm_tree::coding::Decode;
use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, DataBlock};

use super::layout::{Group, Layout, Slice};
use super::reserve::Purpose;
use super::run_writer::RunWriter;
use super::scrub::is_intact;
use super::table::{Disposal, Entry, TableFile, is_damage};
use super::{GroupId, StoreInner};
use crate::db::DbError;
use crate::sectors;

impl StoreInner {
    /// Rewrites a table that has failed verification. The caller holds the compaction lock.
    pub(super) fn repair(self: &Arc<Self>, table: &Arc<TableFile>) -> Result<(), DbError> {
        if self.layout().tables().get(&table.info.id).is_some_and(|usage| !usage.is_damaged) {
            let problem = if table.path().exists() { "damaged; copying its intact rows" } else { "missing" };
            tracing::error!(file = %table.path().display(), "a table is {problem}");
            self.rewrite(table, None)?;
            self.damaged_tables.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Replaces a group's incomplete slices with their remaining entries.
    pub(super) fn salvage(self: &Arc<Self>, id: GroupId) -> Result<(), DbError> {
        let _lock = self.compaction_lock.lock();
        let Some(group) = self.group(id) else { return Ok(()) };
        let mut incomplete = group.slices().filter(|slice| slice.is_incomplete);
        incomplete.try_for_each(|slice| self.rewrite(&slice.table, Some(id)))
    }

    /// Moves the complete slices of a table to a new one, and marks the others as incomplete. The slice of
    /// the `salvaged` group moves in any case. The caller holds the compaction lock.
    pub(super) fn rewrite(
        self: &Arc<Self>,
        table: &Arc<TableFile>,
        salvaged: Option<GroupId>,
    ) -> Result<(), DbError> {
        let old = self.layout();
        let slices: BTreeMap<GroupId, &Slice> = (old.groups.iter())
            .filter_map(|(id, group)| {
                Some((*id, group.slices().find(|slice| Arc::ptr_eq(&slice.table, table))?))
            })
            .filter(|(id, slice)| !slice.is_incomplete || salvaged == Some(*id))
            .collect();
        let contents = match sectors::read_path(&table.path()).map(|contents| contents.bytes) {
            Err(error) if is_damage(&error) => Vec::new(),
            contents => contents.map_err(DbError::io("read", &table.path()))?,
        };
        let (mut writer, mut rest) = (RunWriter::new(self, Purpose::Cleanup), &contents[..]);
        while let Some(block) = next_data_block(&mut rest) {
            for entry in entries(&block) {
                if slices.get(&entry.group()).is_some_and(|slice| entry.key >= slice.start) {
                    match writer.push(entry) {
                        // A block was written to the wrong place.
                        Err(DbError::Unsorted) => {}
                        result => result?,
                    }
                }
            }
        }
        let mut copies = writer.finish()?;
        let mut has_lost_rows = false;
        self.commit(|layout| {
            for (id, slice) in &slices {
                let Some(group) = layout.group_mut(*id, &old.groups[id]) else { continue };
                let mut copy = copies.remove(id).unwrap_or_default();
                let entries: u64 = copy.iter().map(|slice| slice.size.entries).sum();
                if entries != slice.size.entries && salvaged != Some(*id) {
                    (group.is_damaged, has_lost_rows) = (true, true);
                    copy = vec![Slice { is_incomplete: true, ..Slice::clone(slice) }];
                }
                replace_slice(group, table, copy);
            }
        })?;
        self.compacted_bytes.fetch_add(contents.len() as u64, Ordering::Relaxed);
        if salvaged.is_some() && !self.layout().tables().contains_key(&table.info.id) {
            table.set_disposal(Disposal::Quarantine);
        }
        if has_lost_rows {
            self.damage_found.notify_one();
        }
        Ok(())
    }
}

/// Makes the slices of damaged tables usable if their files are intact again, and the groups that then have
/// all of their rows.
pub(super) fn recover_restored_tables(layout: &mut Layout) -> Result<(), DbError> {
    let mut restored = BTreeSet::new();
    for table in layout.tables().into_values().filter(|usage| usage.is_damaged).map(|usage| usage.table) {
        if is_intact(&table).map_err(DbError::io("verify", &table.path()))? {
            tracing::warn!(file = %table.path().display(), "a damaged or missing table is intact again");
            restored.insert(table.info.id);
        }
    }
    let is_restored = |slice: &Slice| restored.contains(&slice.table.info.id);
    for group in layout.groups.values_mut().filter(|group| group.slices().any(is_restored)) {
        let group = Arc::make_mut(group);
        for slice in group.runs.iter_mut().flat_map(|run| &mut run.slices) {
            slice.is_incomplete &= !is_restored(slice);
        }
        let is_damaged = group.slices().any(|slice| slice.is_incomplete);
        group.is_damaged = is_damaged;
    }
    Ok(())
}

fn replace_slice(group: &mut Group, table: &Arc<TableFile>, mut copy: Vec<Slice>) {
    for run in &mut group.runs {
        if let Some(index) = run.slices.iter().position(|slice| Arc::ptr_eq(&slice.table, table)) {
            run.slices.splice(index..=index, copy.drain(..));
        }
    }
    if group.is_damaged {
        group.runs.retain(|run| !run.slices.is_empty());
        group.merges.clear();
    }
}

/// Returns the next intact data block, and advances `rest` past it.
pub(super) fn next_data_block(rest: &mut &[u8]) -> Option<DataBlock> {
    loop {
        let start = rest.windows(MAGIC_BYTES.len()).position(|window| window == MAGIC_BYTES)?;
        let mut bytes = &rest[start..];
        let Ok(header) = Header::decode_from(&mut &*bytes) else {
            *rest = &bytes[1..];
            continue;
        };
        if header.block_type != BlockType::Data {
            return None;
        }
        *rest = bytes.get(Header::serialized_len() + header.data_length as usize..)?;
        if let Ok(block) = Block::from_reader(&mut bytes, CompressionType::None) {
            return Some(DataBlock::new(block));
        }
    }
}

pub(super) fn entries(block: &DataBlock) -> impl Iterator<Item = Entry> {
    block.iter().map(|item| item.materialize(block.as_slice()).into())
}
