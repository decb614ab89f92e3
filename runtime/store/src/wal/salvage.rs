//! Reads the intact batches of a log that may be damaged, without changing it.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use bytes::Bytes;

use super::entries::DiskLocation;
use super::format::{FRAME_ALIGN, FRAMES_START, FrameHeader, FrameKind, SegmentHeader};
use super::record::{DiskRecord, RecordKind};
use super::recovery::BatchFrame;
use super::segment::{self, Segment, segment_path};
use super::{KnownLog, LogId, WalError, slots};

/// The remains of a write-ahead log.
#[derive(Debug, Default)]
pub struct SalvagedWal {
    segments: BTreeMap<u32, Segment>,
    logs: BTreeMap<LogId, SalvagedLog>,
    registers: BTreeMap<u64, Bytes>,
    next_batch: Option<u64>,
    /// The number of places where batches are missing.
    gaps: usize,
    /// Whether the last frame is a mark, which the next batch would have overwritten.
    ends_with_mark: bool,
    has_oldest_segment: bool,
}

#[derive(Debug, Default)]
struct SalvagedLog {
    /// Includes purged entries, which can replace a damaged state.
    entries: BTreeMap<u64, DiskLocation>,
    /// The highest index that is known to have existed.
    last: u64,
    /// The number of gaps that precede the last append.
    gaps_before_append: usize,
}

impl SalvagedWal {
    /// Reads the batches of the known log, or of the disk that the segments name. Blocks on disk I/O.
    pub fn read(dir: &Path, known: Option<KnownLog>) -> Result<SalvagedWal, WalError> {
        let mut wal = SalvagedWal::default();
        let mut disk = known.map(|known| known.disk);
        for number in segment::list(dir).map_err(WalError::io("list", dir))? {
            let path = segment_path(dir, number);
            let file = File::open(&path).map_err(WalError::io("open", &path))?;
            match segment::read_header(&file, &path) {
                Ok(header) => disk = disk.or(Some(header.disk)),
                Err(WalError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
            let Some(disk) = disk else { continue };
            let file_bytes = file.metadata().map_err(WalError::io("get the size of", &path))?.len();
            let segment =
                Segment { header: SegmentHeader { number, disk, file_bytes, first_sequence: 0 }, path, file };
            wal.read_segment(&segment)?;
            wal.segments.insert(number, segment);
        }
        let oldest = wal.register(slots::SLOT_OLDEST_SEGMENT).and_then(|value| value.first_chunk().copied());
        wal.has_oldest_segment =
            wal.segments.contains_key(&oldest.map_or(slots::FIRST_SEGMENT, u32::from_le_bytes));
        let boot = wal.register(slots::SLOT_BOOT).and_then(|value| value.first_chunk().copied());
        // The mark of an old copy is not the end of the log.
        let is_old_copy = wal.is_intact() && boot.map(u64::from_le_bytes) < known.map(|known| known.boot.0);
        wal.ends_with_mark &= !is_old_copy;
        Ok(wal)
    }

    fn read_segment(&mut self, segment: &Segment) -> Result<(), WalError> {
        let (bytes, _) = segment.load()?;
        let mut offset = FRAMES_START;
        self.ends_with_mark = false;
        while let Some(rest) = bytes.get(offset as usize..) {
            let Some(frame) = FrameHeader::decode(segment.frame_location(offset), rest) else {
                offset += FRAME_ALIGN as u64;
                continue;
            };
            let is_first_frame = self.segments.is_empty() && offset == FRAMES_START;
            self.gaps += usize::from(!is_first_frame && self.next_batch != Some(frame.next_batch()));
            self.next_batch = Some(frame.next_batch());
            self.ends_with_mark = frame.kind == FrameKind::Mark;
            if self.ends_with_mark {
                break;
            }
            let Some(batch) = BatchFrame::read(segment, &bytes, offset, frame.sequence) else {
                offset += FRAME_ALIGN as u64;
                continue;
            };
            for (record, location) in batch.decode_records(segment)? {
                self.apply(record, location);
            }
            self.next_batch = Some(frame.sequence + 1);
            offset = batch.end();
        }
        Ok(())
    }

    fn apply(&mut self, DiskRecord { kind, key, index, payload }: DiskRecord, location: DiskLocation) {
        let log = match kind {
            RecordKind::Set => return drop(self.registers.insert(key, payload)),
            RecordKind::Clear => return drop(self.registers.remove(&key)),
            RecordKind::Drop => return drop(self.logs.remove(&LogId(key))),
            _ => self.logs.entry(LogId(key)).or_default(),
        };
        log.last = log.last.max(index);
        match kind {
            RecordKind::Truncate => {
                log.entries.split_off(&index);
                log.last = index.saturating_sub(1);
            }
            RecordKind::Append => {
                // A truncation may have been in a gap.
                log.entries.split_off(&index);
                log.entries.insert(index, location);
                log.last = index;
                log.gaps_before_append = self.gaps;
            }
            RecordKind::Relocated => drop(log.entries.insert(index, location)),
            _ => {}
        }
    }

    /// Returns whether no frame was found.
    pub fn is_empty(&self) -> bool {
        self.next_batch.is_none()
    }

    /// Returns whether no batch is missing.
    pub fn is_intact(&self) -> bool {
        self.has_oldest_segment && self.gaps == 0 && self.ends_with_mark
    }

    /// Returns the highest index that a log is known to have had, or 0.
    pub fn last_index(&self, log: LogId) -> u64 {
        self.logs.get(&log).map_or(0, |log| log.last)
    }

    /// Returns whether no missing batch can have had entries after [`Self::last_index`].
    pub fn has_end_of(&self, log: LogId) -> bool {
        let follows_gaps = self.logs.get(&log).is_some_and(|log| log.gaps_before_append == self.gaps);
        self.is_intact() || follows_gaps && self.ends_with_mark
    }

    /// Returns an entry, if it is intact. Blocks on disk I/O.
    pub fn entry(&self, log: LogId, index: u64) -> Option<Bytes> {
        let location = *self.logs.get(&log)?.entries.get(&index)?;
        self.segments.get(&location.segment)?.read(location, log, index).ok()
    }

    pub fn logs(&self) -> impl Iterator<Item = LogId> {
        self.logs.keys().copied()
    }

    pub fn register(&self, slot: u64) -> Option<&Bytes> {
        self.registers.get(&slot)
    }
}
