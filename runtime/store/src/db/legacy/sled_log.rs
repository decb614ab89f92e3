//! A read-only parser for the log in sled's data file.
//!
//! sled treats a damaged message in the newest segment as the end of its log, and zeroes everything after it.
//! So the log is scanned before sled is allowed to open it.
//!
//! ```text
//! segment (its length is fixed): crc32 (4), lsn (8), an lsn that was durable when it began (8), messages
//! message: crc32 (4), kind (1), length of the body, number of the segment, page, body
//! ```
//!
//! An LSN is a byte offset in the log. A segment's number is its LSN divided by its length. Numbers in
//! messages are varints of 1 to 9 bytes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The size of a segment header.
const SEGMENT_HEADER_BYTES: usize = 20;
/// No message starts within this many bytes of the end of a segment.
const RED_ZONE: usize = 32;
/// XOR masks for the crc32 and the LSN, so that all zeros is not a valid header.
const CRC_MASK: u32 = u32::MAX;
const LSN_MASK: i64 = i64::MAX;

/// The kinds of message that this parser distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    /// Empty, or internal to sled.
    Other,
    /// The end of the segment.
    Cap,
    /// Everything up to a given LSN is atomic.
    Batch,
    /// The page was freed.
    Free,
    /// A complete page.
    Node,
    /// A change to a page.
    Link,
}

impl MessageKind {
    fn from_byte(byte: u8) -> Option<MessageKind> {
        Some(match byte {
            1 | 5 | 6 | 7 | 9 | 11 => MessageKind::Other,
            2 => MessageKind::Cap,
            3 => MessageKind::Batch,
            4 => MessageKind::Free,
            8 => MessageKind::Node,
            10 => MessageKind::Link,
            _ => return None,
        })
    }
}

/// A message in sled's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogMessage<'a> {
    pub(super) lsn: u64,
    pub(super) kind: MessageKind,
    pub(super) page: u64,
    pub(super) body: &'a [u8],
    /// The file offset of the body.
    pub(super) body_offset: u64,
    pub(super) crc_valid: bool,
    /// The offset of the next message in the segment.
    end: usize,
}

/// A segment of sled's log, loaded into memory.
#[derive(Debug)]
pub(super) struct SledSegment {
    number: u64,
    offset: u64,
    length: usize,
    bytes: Vec<u8>,
    /// Whether the header's checksum is valid. sled skips the segment otherwise.
    header_valid: bool,
}

/// An item found while walking a segment.
#[derive(Debug)]
pub(super) enum SegmentItem<'a> {
    Message(LogMessage<'a>),
    /// Invalid bytes that are followed by valid messages: their LSN, and the unverified message if they parse
    /// as one.
    Damage(u64, Option<LogMessage<'a>>),
}

/// The result of scanning sled's log for damage.
#[derive(Debug, Default)]
pub(super) struct SledLogScan {
    /// The number and file offset of each segment, in LSN order.
    pub(super) segments: Vec<(u64, u64)>,
    /// The first LSN that has no valid message but is followed by valid ones.
    pub(super) damage: Option<u64>,
    /// The LSN at which an unfinished batch starts.
    pub(super) torn: Option<u64>,
}

impl SledLogScan {
    fn record_damage(&mut self, lsn: u64) {
        self.damage = Some(self.damage.map_or(lsn, |previous| previous.min(lsn)));
    }
}

/// Reads a varint of 1 to 9 bytes.
pub(super) fn read_varint(input: &mut &[u8]) -> Option<u64> {
    let (first, rest) = input.split_first()?;
    let length = match *first {
        0..=240 => 0,
        241..=248 => 1,
        249 => 2,
        _ => usize::from(*first) - 247,
    };
    let (bytes, rest) = rest.split_at_checked(length)?;
    *input = rest;
    let first = u64::from(*first);
    Some(match *bytes {
        [] => first,
        [low] => 240 + 256 * (first - 241) + u64::from(low),
        [high, low] => 2288 + 256 * u64::from(high) + u64::from(low),
        _ => {
            let mut buffer = [0; 8];
            buffer[..length].copy_from_slice(bytes);
            u64::from_le_bytes(buffer)
        }
    })
}

impl SledSegment {
    /// Reads the segment at `offset` in the file, if there is one.
    pub(super) fn read(file: &File, offset: u64, length: usize) -> io::Result<Option<SledSegment>> {
        let mut bytes = vec![0; length];
        let mut bytes_read = 0;
        while bytes_read < length {
            match file.read_at(&mut bytes[bytes_read..], offset + bytes_read as u64)? {
                0 => break,
                count => bytes_read += count,
            }
        }
        bytes.truncate(bytes_read);
        let mut segment = SledSegment { number: 0, offset, length, bytes, header_valid: true };
        Ok(segment.find_number().map(|(number, header_valid)| {
            (segment.number, segment.header_valid) = (number, header_valid);
            segment
        }))
    }

    /// Returns the segment number and whether the header is valid. If it is not, the number comes from the
    /// first message.
    fn find_number(&self) -> Option<(u64, bool)> {
        let head = self.bytes.first_chunk::<SEGMENT_HEADER_BYTES>()?;
        let crc = u32::from_le_bytes(*head.first_chunk()?) ^ CRC_MASK;
        if crc == crc32fast::hash(&head[4..]) {
            return Some((self.header_lsn(4) / self.length as u64, true));
        }
        let mut rest = self.bytes.get(SEGMENT_HEADER_BYTES + 5..)?;
        read_varint(&mut rest)?;
        let number = read_varint(&mut rest)?;
        let candidate = SledSegment { number, bytes: Vec::new(), ..*self };
        candidate
            .parse_message(&self.bytes, SEGMENT_HEADER_BYTES)
            .filter(|message| message.crc_valid)
            .map(|_| (number, false))
    }

    /// Reads one of the two LSNs in the header. sled writes -1 for "before the first LSN".
    fn header_lsn(&self, position: usize) -> u64 {
        let lsn = self.bytes.get(position..).and_then(|bytes| bytes.first_chunk());
        lsn.map_or(0, |lsn| u64::try_from(i64::from_le_bytes(*lsn) ^ LSN_MASK).unwrap_or(0))
    }

    fn lsn(&self, position: usize) -> u64 {
        self.number * self.length as u64 + position as u64
    }

    /// Parses the message at `position` in this segment, even if its checksum is invalid.
    fn parse_message<'a>(&self, bytes: &'a [u8], position: usize) -> Option<LogMessage<'a>> {
        if position + RED_ZONE > self.length {
            return None;
        }
        let frame = bytes.get(position..)?;
        let mut rest = frame.get(5..)?;
        let kind = MessageKind::from_byte(frame[4])?;
        let length = usize::try_from(read_varint(&mut rest)?).ok()?;
        if read_varint(&mut rest)? != self.number {
            return None;
        }
        let page = read_varint(&mut rest)?;
        let body = rest.get(..length)?;
        let head = frame.len() - rest.len();
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(body);
        hasher.update(&frame[4..head]);
        let checks = hasher.finalize() ^ CRC_MASK == u32::from_le_bytes(*frame.first_chunk()?);
        let end = position + head + length;
        let body_offset = self.offset + (position + head) as u64;
        Some(LogMessage { lsn: self.lsn(position), kind, page, body, body_offset, crc_valid: checks, end })
    }

    fn valid_message_at(&self, position: usize) -> Option<LogMessage<'_>> {
        self.parse_message(&self.bytes, position).filter(|message| message.crc_valid)
    }

    /// Calls `visit` with each message and each damaged range, in order. Returns the LSN after the last
    /// message.
    pub(super) fn walk<'a>(&'a self, mut visit: impl FnMut(SegmentItem<'a>)) -> u64 {
        // Unwritten space is zero, and no message ends with its header.
        let used = self.bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut position = SEGMENT_HEADER_BYTES;
        while position < used {
            if let Some(message) = self.valid_message_at(position) {
                position = message.end;
                visit(SegmentItem::Message(message));
                if message.kind == MessageKind::Cap {
                    break;
                }
                continue;
            }
            // The end of the log may be followed by old contents of a reused segment, with a different
            // segment number.
            let Some(next) = (position + 1..used).find(|next| self.valid_message_at(*next).is_some()) else {
                break;
            };
            let unverified_message =
                self.parse_message(&self.bytes, position).filter(|message| message.end == next);
            visit(SegmentItem::Damage(self.lsn(position), unverified_message));
            position = next;
        }
        self.lsn(position)
    }
}

/// Scans the whole log for damage.
pub(super) fn scan_log(file: &File, length: usize) -> io::Result<SledLogScan> {
    let (mut scan, mut stable) = (SledLogScan::default(), 0);
    let (mut end, mut batch) = (0, None);
    let mut offset = 0;
    while offset < file.metadata()?.len() {
        if let Some(segment) = SledSegment::read(file, offset, length)? {
            scan.segments.push((segment.number, offset));
            if !segment.header_valid {
                scan.record_damage(segment.lsn(0));
            }
            // The LSN that was durable when the segment was started.
            stable = stable.max(segment.header_lsn(12));
            let segment_end = segment.walk(|item| match item {
                SegmentItem::Damage(lsn, _) => scan.record_damage(lsn),
                SegmentItem::Message(LogMessage { kind: MessageKind::Batch, lsn, body, .. }) => {
                    let upto = body.first_chunk().map_or(0, |upto| u64::from_le_bytes(*upto));
                    batch = batch.max(Some((lsn, upto)));
                }
                SegmentItem::Message(_) => {}
            });
            end = end.max(segment_end);
        }
        offset += length as u64;
    }
    scan.segments.sort_unstable();
    // Older segments are freed in any order, but the newest ones must be contiguous.
    let newest = stable / length as u64;
    let tail = scan.segments.iter().map(|(number, _)| *number).filter(|number| *number >= newest);
    if let Some((missing, _)) = (newest..).zip(tail).find(|(expected, item)| expected != item) {
        scan.record_damage(missing * length as u64);
    }
    scan.torn = batch.filter(|(_, upto)| *upto >= end).map(|(lsn, _)| lsn);
    Ok(scan)
}
