//! Reads rows directly from sled's log, without modifying it, for a database that sled cannot open or would
//! damage further.
//!
//! A page consists of its newest complete node and the links after it. From a damaged message, only the rows
//! that pass our own checksum are used. The other rows are omitted, because an earlier value from the page
//! would be stale. A group's counters show whether the group is complete.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::is_intact;
use super::pages::{self, Leaf};
use super::sled_log::{LogMessage, MessageKind, SegmentItem, SledLogScan, SledSegment};
use crate::db::DbError;
use crate::db::summary::SUMMARY_KEY;

/// The location of a node or link in the file.
#[derive(Clone, Copy, Debug)]
struct PageChange {
    offset: u64,
    bytes: usize,
    kind: MessageKind,
    crc_valid: bool,
}

/// A leaf whose rows are to be rescued.
#[derive(Debug)]
struct RescuedLeaf {
    lo: Vec<u8>,
    hi: Vec<u8>,
    changes: Vec<PageChange>,
    /// Whether all of its messages have valid checksums.
    intact: bool,
}

/// The readable parts of a damaged database.
#[derive(Debug)]
pub(super) struct DbRescue {
    file: File,
    /// Sorted by lowest key. Intact leaves do not overlap.
    leaves: Vec<RescuedLeaf>,
    /// The total size of the rows.
    pub(super) bytes: u64,
}

impl DbRescue {
    /// Finds the leaves of the tree.
    pub(super) fn find_leaves(file: File, segment_bytes: usize, scan: &SledLogScan) -> io::Result<DbRescue> {
        let mut pages: BTreeMap<u64, Vec<PageChange>> = BTreeMap::new();
        let torn_lsn = scan.torn.unwrap_or(u64::MAX);
        for (_, offset) in &scan.segments {
            let Some(segment) = SledSegment::read(&file, *offset, segment_bytes)? else { continue };
            segment.walk(|item| {
                let (SegmentItem::Message(message) | SegmentItem::Damage(_, Some(message))) = item else {
                    return;
                };
                let LogMessage { page, kind, body_offset, body, crc_valid: checks, .. } = message;
                let change = PageChange { offset: body_offset, bytes: body.len(), kind, crc_valid: checks };
                match kind {
                    _ if message.lsn >= torn_lsn => {}
                    MessageKind::Free if checks => drop(pages.remove(&page)),
                    MessageKind::Node if checks => drop(pages.insert(page, vec![change])),
                    MessageKind::Node | MessageKind::Link => pages.entry(page).or_default().push(change),
                    _ => {}
                }
            });
        }
        let (mut leaves, mut bytes) = (Vec::new(), 0);
        for changes in pages.into_values() {
            let Some(Leaf { lo, hi, rows, .. }) = read_leaf(&file, &changes)? else { continue };
            bytes += rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
            let is_intact = changes.iter().all(|change| change.crc_valid);
            leaves.push(RescuedLeaf { lo, hi, changes, intact: is_intact });
        }
        leaves.sort_by(|a, b| a.lo.cmp(&b.lo));
        // Drop pages that a split created but nothing points to yet, and pages that were merged into their
        // predecessor. The previous page has their rows.
        let mut end: Option<Vec<u8>> = Some(Vec::new());
        leaves.retain(|leaf| {
            let is_covered = end.as_ref().is_none_or(|end| leaf.lo < *end);
            if leaf.intact && !is_covered {
                end = Some(leaf.hi.clone()).filter(|hi| !hi.is_empty());
            }
            !leaf.intact || !is_covered
        });
        Ok(DbRescue { file, leaves, bytes })
    }

    /// Calls `visit` with every intact row, including the summary. Values still have their checksum prefix.
    /// Returns the number of damaged rows.
    pub(super) fn for_each_row(
        &self,
        dir: &Path,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), DbError>,
    ) -> Result<u64, DbError> {
        let intact: Vec<&RescuedLeaf> = self.leaves.iter().filter(|leaf| leaf.intact).collect();
        let is_covered = |key: &Vec<u8>| {
            let preceding_count = intact.partition_point(|leaf| leaf.lo <= *key);
            let leaf = preceding_count.checked_sub(1).map(|position| intact[position]);
            leaf.is_some_and(|leaf| leaf.hi.is_empty() || *key < leaf.hi)
        };
        let mut lost_count = 0;
        for rescued in &self.leaves {
            let leaf = read_leaf(&self.file, &rescued.changes).map_err(DbError::io("read", dir))?;
            let Some(leaf) = leaf else { continue };
            for (key, stored_value) in &leaf.rows {
                match (rescued.intact || !is_covered(key), is_intact(key, stored_value)) {
                    (true, true) => visit(key, stored_value)?,
                    (true, false) => lost_count += 1,
                    (false, _) => {}
                }
            }
        }
        Ok(lost_count)
    }
}

/// Returns the newest summary written before the LSN `end`.
pub(super) fn summary_before(
    file: &File,
    segment_bytes: usize,
    scan: &SledLogScan,
    end: u64,
) -> io::Result<Option<Vec<u8>>> {
    let mut newest = None;
    for (_, offset) in &scan.segments {
        let Some(segment) = SledSegment::read(file, *offset, segment_bytes)? else { continue };
        segment.walk(|item| {
            let SegmentItem::Message(message) = item else { return };
            if message.lsn >= end {
                return;
            }
            let leaf = match message.kind {
                MessageKind::Node => pages::decode_leaf(message.body),
                // The summary is in the first leaf, whose keys have no prefix.
                MessageKind::Link => {
                    let mut leaf = Leaf::default();
                    leaf.apply_link(message.body).map(|()| leaf)
                }
                _ => None,
            };
            if let Some(summary) = leaf.and_then(|mut leaf| leaf.rows.remove(SUMMARY_KEY)) {
                newest = Some(summary);
            }
        });
    }
    Ok(newest)
}

/// Rebuilds a leaf from its changes. Returns `None` if the page is not a leaf.
fn read_leaf(file: &File, changes: &[PageChange]) -> io::Result<Option<Leaf>> {
    let mut leaf: Option<Leaf> = None;
    for change in changes {
        let mut body = vec![0; change.bytes];
        file.read_exact_at(&mut body, change.offset)?;
        match (change.kind, &mut leaf) {
            (MessageKind::Node, _) if change.crc_valid => leaf = pages::decode_leaf(&body),
            (MessageKind::Node, before) => {
                let Some(mut decoded_leaf) = pages::decode_leaf(&body) else { continue };
                let old_rows = before.take().map(|before| before.rows).unwrap_or_default();
                decoded_leaf
                    .rows
                    .retain(|key, stored_value| key == SUMMARY_KEY || is_intact(key, stored_value));
                if let Some(summary) = decoded_leaf.rows.get_mut(SUMMARY_KEY)
                    && !is_intact(SUMMARY_KEY, summary)
                    && let Some(old_rows) = old_rows.get(SUMMARY_KEY)
                {
                    summary.clone_from(old_rows);
                }
                leaf = Some(decoded_leaf);
            }
            (_, Some(current)) => {
                let before = (!change.crc_valid).then(|| current.clone());
                let changed = current.apply_link(&body);
                let corrupt = current.rows.iter().filter(|(key, stored_value)| !is_intact(key, stored_value));
                let corrupt: Vec<Vec<u8>> = corrupt.map(|(key, _)| key.clone()).collect();
                if let Some(mut before) = before.filter(|_| changed.is_none() || !corrupt.is_empty()) {
                    before.rows.retain(|key, _| key == SUMMARY_KEY || !corrupt.contains(key));
                    leaf = Some(before);
                }
            }
            (_, None) => {}
        }
    }
    Ok(leaf)
}
