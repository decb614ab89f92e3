//! Frees old segments by rewriting the live records of the oldest segment and then deleting it.
//!
//! Segments are deleted strictly oldest first. So a truncation, purge or register removal can be dropped once
//! its segment is the oldest: the records that it cancelled are in the same segment or already deleted. A
//! segment without live records is deleted immediately. Other segments are cleaned when the log exceeds
//! [`GARBAGE_FACTOR`] times its live data plus [`SEGMENTS_MIN`] segments. This limits both the extra space
//! and the rewriting to about the amount written. On a full disk, segments are cleaned sooner, but the
//! rewritten records must fit in the active segment.

use std::collections::VecDeque;

use bytes::Bytes;

use super::core::{PendingRecord, WalState};
use super::entries::{DiskLocation, RecordLocation};
use super::error::WalError;
use super::format::FRAMES_START;
use super::record::{DiskRecord, RECORD_COST_BYTES};
use super::recovery::BatchFrame;
use super::segment::Segment;
use super::slots;

/// The number of segments allowed regardless of their contents.
const SEGMENTS_MIN: u64 = 3;
/// The allowed ratio of segment size to live data.
const GARBAGE_FACTOR: u64 = 2;
/// The fraction (1/n) of the remaining space that may be used for rewriting on a full disk.
const RESERVE_FRACTION: u64 = 4;

/// The cleaner's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CleanupAction {
    Nothing,
    /// Delete the oldest segment, which has no live records.
    Retire,
    /// Rewrite the live records of the oldest segment.
    Relocate,
}

/// A reader that finds the live records of the oldest segment, one batch at a time.
#[derive(Debug, Default)]
pub(crate) struct SegmentCleaner {
    segment: u32,
    bytes: Bytes,
    offset: u64,
    sequence: u64,
    records: VecDeque<(DiskRecord, DiskLocation)>,
}

impl SegmentCleaner {
    /// Returns the next action. `available` is the free space in the active segment.
    pub(crate) fn next_action(state: &WalState, segment_bytes: u64, available: u64) -> CleanupAction {
        let Some((oldest, _)) = state.segments.first_key_value().filter(|_| state.segments.len() > 1) else {
            return CleanupAction::Nothing;
        };
        let usage = state.index.usage(*oldest);
        if usage.records == 0 {
            return CleanupAction::Retire;
        }
        let needed_segments = state.index.live_bytes().div_ceil(segment_bytes - FRAMES_START);
        let (segments_max, has_space) = match state.disk_full {
            false => (SEGMENTS_MIN + GARBAGE_FACTOR * needed_segments, true),
            true => (1 + needed_segments, usage.bytes < available / RESERVE_FRACTION),
        };
        let is_expired = Some(*oldest) <= state.expired_segment;
        if (is_expired || state.segments.len() as u64 > segments_max) && has_space {
            CleanupAction::Relocate
        } else {
            CleanupAction::Nothing
        }
    }

    /// Returns whether there are loaded records left to process.
    pub(crate) fn is_loaded(&self) -> bool {
        !self.records.is_empty()
    }

    /// Reads the next batch of the oldest segment.
    pub(crate) fn load(&mut self, oldest: &Segment) -> Result<(), WalError> {
        if self.segment != oldest.header.number {
            let (segment, sequence) = (oldest.header.number, oldest.header.first_sequence);
            *self = SegmentCleaner {
                segment,
                sequence,
                bytes: oldest.load()?.0,
                offset: FRAMES_START,
                records: VecDeque::new(),
            };
        }
        let batch = BatchFrame::read(oldest, &self.bytes, self.offset, self.sequence);
        let batch = batch.ok_or_else(|| {
            oldest
                .damaged(self.offset, format!("previously valid batch {} failed verification", self.sequence))
        })?;
        self.records = VecDeque::from(batch.decode_records(oldest)?);
        self.offset = batch.end();
        self.sequence += 1;
        Ok(())
    }

    /// Takes live records up to a total cost of `cost_max`, but at least one.
    pub(crate) fn take_live_records(&mut self, state: &WalState, cost_max: usize) -> Vec<PendingRecord> {
        let (mut relocated_records, mut cost) = (Vec::new(), 0);
        let mut needed = Vec::new();
        while let Some((record, location)) = self.records.pop_front() {
            state.index.collect_live(&record, location, &mut needed);
            let record_cost: usize =
                needed.iter().map(|record| RECORD_COST_BYTES + record.payload.len()).sum();
            if cost + record_cost > cost_max && !relocated_records.is_empty() {
                self.records.push_front((record, location));
                break;
            }
            cost += record_cost;
            relocated_records.extend(needed.drain(..).map(|record| (record, RecordLocation::Disk(location))));
        }
        relocated_records
    }

    /// Logs that the segments before the first live one are retired, and returns the number of that segment.
    pub(crate) fn retire(&mut self, state: &mut WalState) -> Option<u32> {
        let newest = *state.segments.last_key_value()?.0;
        let oldest = *state.segments.first_key_value()?.0;
        let floor = (oldest..newest).find(|number| state.index.usage(*number).records > 0).unwrap_or(newest);
        if floor == oldest {
            return None;
        }
        *self = SegmentCleaner::default();
        state.queue(slots::oldest_segment_record(floor));
        Some(floor)
    }
}
