//! Recovers the log by replaying every segment in order, up to the torn tail of the last one.
//!
//! Nothing on disk is changed until everything has been read and verified.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_sharding::ids::DiskId;

use super::entries::{DiskLocation, RecordLocation};
use super::error::WalError;
use super::format::{
    FRAME_ALIGN, FRAME_HEADER_BYTES, FRAMES_START, FrameHeader, FrameKind, encode_mark, u32_at,
};
use super::index::WalIndex;
use super::record::{DiskRecord, RECORD_HEADER_BYTES, RecordKind};
use super::segment::{self, ExpectedHeader, Segment, segment_path};
use super::slots;

/// The state of the log after replay.
#[derive(Debug)]
pub(crate) struct RecoveredLog {
    pub(crate) index: WalIndex,
    pub(crate) segments: BTreeMap<u32, Arc<Segment>>,
    pub(crate) disk: DiskId,
    /// The offset of the next frame in the last segment.
    pub(crate) end: u64,
    pub(crate) next_sequence: u64,
    pub(crate) torn_bytes: u64,
}

/// The last batch read, which is rewritten before it is trusted.
struct LastBatch {
    offset: u64,
    bytes: Bytes,
}

/// Replays the log in `dir`. Returns `None` if there is no log yet.
pub(crate) fn recover(
    dir: &Path,
    expected: Option<ExpectedHeader>,
) -> Result<Option<RecoveredLog>, WalError> {
    let numbers = segment::list(dir).map_err(WalError::io("list", dir))?;
    let Some(last) = numbers.last().copied() else { return Ok(None) };
    // Segments before a gap count as deleted if the floor confirms it. After a crash, deletions may have
    // persisted in any order.
    let run =
        (0..numbers.len()).rev().take_while(|at| numbers[*at] + (numbers.len() - 1 - at) as u32 == last);
    let first = run.last().map_or(last, |at| numbers[at]);
    let mut segments = BTreeMap::new();
    for number in first..=last {
        segments.insert(number, Arc::new(segment::open(dir, number, expected)?));
    }
    let disk = segments[&first].header.disk;
    let mut replay =
        LogReplay { index: WalIndex::default(), next_sequence: segments[&first].header.first_sequence };
    let (mut end, mut torn_bytes, mut last_batch) = (FRAMES_START, 0, None);
    for segment in segments.values() {
        if segment.header.disk != disk {
            let detail = format!("the segment belongs to disk {}, not to {disk}", segment.header.disk);
            return Err(segment.damaged(24, detail));
        }
        if segment.header.first_sequence != replay.next_sequence {
            let detail = format!(
                "expected first batch {}, found {}: the end of the previous segment is missing",
                replay.next_sequence, segment.header.first_sequence
            );
            return Err(segment.damaged(40, detail));
        }
        let (bytes, first_unreadable) = segment.load()?;
        (end, last_batch) = replay.replay_segment(segment, &bytes)?;
        torn_bytes = check_tail(segment, &bytes, end, replay.next_sequence)?;
        // Lost bytes may hide acknowledged batches, unless the log ends cleanly before them.
        if let Some(offset) = first_unreadable
            && (torn_bytes > 0 || offset < end + FRAME_HEADER_BYTES as u64)
        {
            return Err(segment.damaged(offset, "the file is unreadable or truncated there"));
        }
        if torn_bytes > 0 && segment.header.number != last {
            return Err(segment.damaged(end, format!("batch {} failed verification", replay.next_sequence)));
        }
    }
    let floor = slots::oldest_segment(&replay.index);
    if let Some(number) = (floor..first).find(|number| !numbers.contains(number)) {
        return Err(missing(dir, number));
    }
    if let Some((log, index)) = replay.index.first_hole() {
        let detail = format!("entry {index} of log {log} is missing from all segments");
        return Err(segments[&first].damaged(FRAMES_START, detail));
    }
    repair_tail(&segments[&last], last_batch, end, torn_bytes, replay.next_sequence)?;
    segments.retain(|number, _| *number >= floor);
    remove_segments_below(dir, &numbers, floor)?;
    let LogReplay { index, next_sequence } = replay;
    Ok(Some(RecoveredLog { index, segments, disk, end, next_sequence, torn_bytes }))
}

fn missing(dir: &Path, number: u32) -> WalError {
    let detail = "the segment file is missing".to_owned();
    WalError::Damaged { file: segment_path(dir, number), offset: 0, detail }
}

struct LogReplay {
    index: WalIndex,
    next_sequence: u64,
}

impl LogReplay {
    /// Applies all batches of a segment. Returns their end offset and the last batch.
    fn replay_segment(
        &mut self,
        segment: &Segment,
        bytes: &Bytes,
    ) -> Result<(u64, Option<LastBatch>), WalError> {
        let (mut offset, mut last) = (FRAMES_START, None);
        while let Some(batch) = BatchFrame::read(segment, bytes, offset, self.next_sequence) {
            for (record, location) in batch.decode_records(segment)? {
                if !self.index.apply(&record, RecordLocation::Disk(location)) {
                    let detail = format!("index {} of log {} is out of order", record.index, record.key);
                    return Err(segment.damaged(u64::from(location.offset), detail));
                }
            }
            let next = batch.end();
            last = Some(LastBatch { offset, bytes: bytes.slice(offset as usize..next as usize) });
            offset = next;
            self.next_sequence += 1;
        }
        Ok((offset, last))
    }
}

/// A verified batch in a segment.
pub(crate) struct BatchFrame {
    offset: u64,
    records: u32,
    body: Bytes,
}

impl BatchFrame {
    /// Returns batch `sequence` at `offset`, if it is present and intact.
    pub(crate) fn read(segment: &Segment, bytes: &Bytes, offset: u64, sequence: u64) -> Option<BatchFrame> {
        let location = segment.frame_location(offset);
        let frame = bytes.get(offset as usize..)?;
        let head = FrameHeader::decode(location, frame)?;
        if head.kind != FrameKind::Batch || head.sequence != sequence {
            return None;
        }
        let body = head.body(location, &frame[FRAME_HEADER_BYTES..])?;
        Some(BatchFrame { offset, records: head.records, body: bytes.slice_ref(body) })
    }

    /// Returns the offset of the next frame.
    pub(crate) fn end(&self) -> u64 {
        self.offset + (FRAME_HEADER_BYTES + self.body.len()) as u64
    }

    /// Returns the records and their locations.
    pub(crate) fn decode_records(
        &self,
        segment: &Segment,
    ) -> Result<Vec<(DiskRecord, DiskLocation)>, WalError> {
        // The count comes from the disk, so the body's length limits the allocation.
        let capacity = (self.records as usize).min(self.body.len() / RECORD_HEADER_BYTES);
        let (mut rest, mut decoded_records) = (self.body.clone(), Vec::with_capacity(capacity));
        for _ in 0..self.records {
            let offset = self.end() - rest.len() as u64;
            let record = DiskRecord::decode(&mut rest);
            let mut record = record.ok_or_else(|| segment.damaged(offset, "a record failed verification"))?;
            let bytes = u32::try_from(record.disk_bytes()).expect("a record is smaller than its segment");
            let offset = u32::try_from(offset).expect("a segment is smaller than 4 GiB");
            if record.kind == RecordKind::Set {
                // Copy the value, because a register outlives the segment's buffer.
                record.payload = Bytes::copy_from_slice(&record.payload);
            }
            decoded_records.push((record, DiskLocation { segment: segment.header.number, offset, bytes }));
        }
        Ok(decoded_records)
    }
}

/// Examines the bytes after the last complete batch, and returns the size of the torn tail, or 0. Reports
/// damage if a later frame or the batch's mark proves that the missing batch was durable.
fn check_tail(segment: &Segment, bytes: &Bytes, end: u64, next_sequence: u64) -> Result<u64, WalError> {
    let mut offset = end as usize;
    while offset + FRAME_HEADER_BYTES <= bytes.len() {
        if let Some(head) = FrameHeader::decode(segment.frame_location(offset as u64), &bytes[offset..])
            .filter(|head| {
                let is_torn_batch =
                    offset as u64 == end && head.kind == FrameKind::Batch && head.sequence == next_sequence;
                head.sequence >= next_sequence && !is_torn_batch
            })
        {
            let detail = format!(
                "batch {next_sequence} failed verification, but the frame at byte {offset} (sequence {}) shows \
                 that it was fully written",
                head.sequence
            );
            return Err(segment.damaged(end, detail));
        }
        offset += FRAME_ALIGN;
    }
    let location = segment.frame_location(end);
    let rest = &bytes[end as usize..];
    let marked_sequence = next_sequence.checked_sub(1).filter(|_| rest.len() >= FRAME_HEADER_BYTES);
    let clean = match marked_sequence.map(|sequence| encode_mark(location, sequence)) {
        Some(mark) if rest.starts_with(&mark) => FRAME_HEADER_BYTES,
        _ => 0,
    };
    let torn = rest[clean..].iter().rposition(|byte| *byte != 0);
    Ok(torn.map_or(0, |last| (clean + last + 1) as u64))
}

/// Makes the recovered data durable, and zeroes the rest of the segment.
///
/// The last batch is written again. After a failed fdatasync the kernel may treat pages as clean that are not
/// on the disk, so reading them back and syncing again proves nothing.
fn repair_tail(
    segment: &Segment,
    last_batch: Option<LastBatch>,
    end: u64,
    torn_bytes: u64,
    next_sequence: u64,
) -> Result<(), WalError> {
    let write = WalError::failed("writing", &segment.path);
    if let Some(batch) = last_batch {
        debug_assert_ne!(u32_at(&batch.bytes, 0), 0, "a batch starts with its magic number");
        segment.file.write_all_at(&batch.bytes, batch.offset).map_err(&write)?;
    }
    let torn = usize::try_from(torn_bytes).expect("a torn tail is smaller than its segment");
    segment.file.write_all_at(&vec![0; torn], end).map_err(&write)?;
    let length = segment.file.metadata().map_err(&write)?.len();
    let missing = vec![0; segment.header.file_bytes.saturating_sub(length) as usize];
    segment.file.write_all_at(&missing, length).map_err(&write)?;
    segment.file.sync_data().map_err(WalError::failed("fdatasync of", &segment.path))?;
    if end + FRAME_HEADER_BYTES as u64 <= segment.header.file_bytes && next_sequence > 1 {
        let bytes = encode_mark(segment.frame_location(end), next_sequence - 1);
        segment.file.write_all_at(&bytes, end).map_err(&write)?;
    }
    Ok(())
}

/// Deletes segments that were retired just before a crash, and any spare segment.
fn remove_segments_below(dir: &Path, numbers: &[u32], floor: u32) -> Result<(), WalError> {
    segment::discard_prepared(dir).map_err(WalError::io("clear", dir))?;
    for number in numbers.iter().filter(|number| **number < floor) {
        let path = segment_path(dir, *number);
        std::fs::remove_file(&path).map_err(WalError::io("delete", &path))?;
    }
    Ok(())
}
