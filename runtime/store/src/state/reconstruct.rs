//! Derives the runs from the tables after the manifest is lost.
//!
//! A shared table also holds runs that were merged long ago. They can bring deleted rows back, but never hide
//! a newer value. Each run ends with a summary that has the weight of the whole group, which reveals such
//! rows.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::checksum::ChecksummedWriter;

use super::layout::{Group, Layout, Run, Size, Slice};
use super::merge::{Direction, Merge};
use super::rewrite::{entries, next_data_block};
use super::table::{
    self, Access, Disposal, Entry, GROUP_BYTES, TableDir, TableFile, TableInfo, full_key, group_end,
};
use super::{GroupId, StoreOptions, WeighFn, manifest};
use crate::{DbError, sectors};

/// Returns the summary if this row is the last one of a run.
pub type RunFormat = fn(key: &[u8], value: &[u8]) -> Option<RunSummary>;

/// The state of a group after a run.
#[derive(Clone, Copy, Debug)]
pub struct RunSummary {
    /// Orders the runs of a group.
    pub position: u64,
    pub weight: u64,
}

/// A group's entries in one table.
struct FoundSlice {
    slice: Slice,
    last: Entry,
}

#[derive(Default)]
struct FoundRuns {
    complete: Vec<(RunSummary, Run)>,
    /// Runs that continue in a later table, with their last keys.
    open: Vec<(Bytes, Vec<Slice>)>,
}

/// Writes a manifest for the tables in `dir`. Groups whose rows do not match their summary are damaged.
pub(super) fn write_manifest(dir: &Path, options: StoreOptions, format: RunFormat) -> Result<(), DbError> {
    let mut ids = table::list(dir)?;
    ids.sort_unstable();
    let tables = Arc::new(TableDir::new(dir, options.cache_bytes, &ids));
    let mut groups = BTreeMap::<GroupId, FoundRuns>::new();
    for id in ids {
        for (group, slice) in read_table(&tables, id, options.weigh).map_err(DbError::io("read", dir))? {
            groups.entry(group).or_default().add(slice, format);
        }
    }
    let mut layout = Layout::default();
    for (id, found) in groups {
        let runs = found.select(|runs| weight(id, runs, options.weigh));
        let group = Group { is_damaged: runs.is_none(), runs: runs.unwrap_or_default(), ..Group::default() };
        layout.groups.insert(id, Arc::new(group));
    }
    manifest::write(dir, &manifest::encode(&layout))
}

fn read_table(dir: &Arc<TableDir>, id: u64, weigh: WeighFn) -> io::Result<BTreeMap<GroupId, FoundSlice>> {
    let file = File::open(dir.table_path(id))?;
    let contents = sectors::read(&file)?.bytes;
    let mut hasher = ChecksummedWriter::new(io::sink());
    hasher.write_all(&contents)?;
    let file_bytes = contents.len() as u64;
    // An unreadable end fails the reads of this table.
    let tail_crc = table::tail_crc(&file, file_bytes).unwrap_or_default();
    let info = TableInfo {
        id,
        file_bytes,
        checksum: hasher.checksum().into_u128(),
        tail_crc,
        ..TableInfo::default()
    };
    let table = Arc::new(TableFile::new(dir, info, Disposal::Keep));

    let mut slices = BTreeMap::new();
    let mut rest = &contents[..];
    while let Some(block) = next_data_block(&mut rest) {
        for entry in entries(&block) {
            let found = slices.entry(entry.group()).or_insert_with(|| {
                let start = Bytes::copy_from_slice(&entry.key);
                let slice =
                    Slice { table: Arc::clone(&table), start, size: Size::default(), is_incomplete: false };
                FoundSlice { slice, last: entry.clone() }
            });
            found.slice.size += Size::of(&entry, weigh);
            found.last = entry;
        }
    }
    Ok(slices)
}

impl FoundRuns {
    fn add(&mut self, FoundSlice { slice, last }: FoundSlice, format: RunFormat) {
        let summary = last.value.and_then(|value| format(&last.key[GROUP_BYTES..], &value));
        if summary.is_none() && slice.size.weight == 0 {
            return;
        }
        let continued = self.open.iter().rposition(|(last_key, _)| *last_key < slice.start);
        let mut slices = continued.map(|index| self.open.remove(index).1).unwrap_or_default();
        slices.push(slice);
        match summary {
            Some(summary) => self.complete.push((summary, Run { slices, garbage: 0, written_at: 0 })),
            None => self.open.push((last.key, slices)),
        }
    }

    /// Returns runs that have the weight of the newest summary.
    fn select(mut self, weight: impl Fn(&[Run]) -> Option<u64>) -> Option<Vec<Run>> {
        // The age of a run without a summary is unknown.
        if !self.open.is_empty() {
            return None;
        }
        self.complete.sort_by_key(|(summary, _)| summary.position);
        let expected = Some(self.complete.last()?.0.weight);
        let all = Vec::from_iter(self.complete.iter().map(|(_, run)| run.clone()));
        if weight(&all) == expected {
            return Some(all);
        }
        let mut runs = Vec::new();
        let mut is_current = false;
        for (summary, run) in self.complete {
            // A merged run replaces some of the runs before it.
            let mut candidates =
                (0..=runs.len()).rev().map(|count| [&runs[..count], std::slice::from_ref(&run)].concat());
            let matching = candidates.find(|candidate| weight(candidate) == Some(summary.weight));
            is_current = matching.is_some();
            runs = matching.unwrap_or(runs);
        }
        is_current.then_some(runs)
    }
}

/// Returns the weight of the rows in these runs, or `None` if they cannot be read.
fn weight(group: GroupId, runs: &[Run], weigh: WeighFn) -> Option<u64> {
    let mut merge =
        Merge::new(runs, full_key(group, &[])..group_end(group), Direction::Forward, Access::Bulk).ok()?;
    let mut total = 0;
    while let Some(entry) = merge.next(|_, _| ()).ok()? {
        if entry.value.is_some() {
            total += Size::of(&entry, weigh).weight;
        }
    }
    Some(total)
}
