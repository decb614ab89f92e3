//! The format of a segment file.
//!
//! All numbers are little-endian. A segment is created zero-filled at its full size and never grows.
//!
//! ```text
//! segment header, at 0                          frame, at a multiple of 8 from 4096 on
//!  0  8  magic "SLOOMWAL"                         0  3  magic: "SLb" batch, "SLm" mark
//!  8  4  format version                           3  1  format version
//! 12  4  crc32 of bytes 0..12                     4  4  crc32 of bytes 8..32, seeded with the location
//! 16  4  segment number, from 1                   8  8  sequence number
//! 20  4  crc32 of bytes 16..20, 24..64           16  4  body size, including padding
//! 24  8  disk id                                 20  4  number of records in the body
//! 32  8  file size                               24  4  crc32 of the body, seeded with the location
//! 40  8  sequence number of the first batch      28  4  zero
//! 48 16  zero                                    32  .. the body: records, then zeros up to a multiple of 8
//!
//! record, anywhere in a body
//!  0  4  crc32 of bytes 4..25+n
//!  4  4  n, the payload size
//!  8  1  kind
//!  9  8  log, or register slot
//! 17  8  index (0 if the kind has none)
//! 25  n  payload
//! ```
//!
//! A **batch** is one group commit. It is written and fdatasynced before the next batch is written, and its
//! sequence number is one more than the previous batch's, across segments. So a batch proves that its
//! predecessor was durable. A **mark** proves the same for the last batch: it is written after that batch
//! once it is durable, carries its sequence number, and is overwritten by the next batch. A batch that fails
//! verification is a *torn write* (the crash happened before its fdatasync returned) only if no later frame
//! proves that it was durable. Otherwise it is *damage*.
//!
//! A frame's checksums are seeded with its *location*: the disk ID, segment number and offset. So bytes that
//! were valid elsewhere, including a payload that looks like a frame, are not valid here.
//!
//! The first 16 bytes of the header have the same layout in all future format versions, so that a newer
//! version can be distinguished from a damaged one.

use shardloom_sharding::ids::DiskId;

/// The version of the file format. Newer versions are rejected.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// The offset of the first frame. The header has its own page, so that no later write can tear it.
pub(crate) const FRAMES_START: u64 = 4096;
pub(crate) const FRAME_HEADER_BYTES: usize = 32;
/// The alignment of frames, so that a search for them need not check every offset.
pub(crate) const FRAME_ALIGN: usize = 8;
pub(crate) const HEADER_BYTES: usize = 64;

const HEADER_MAGIC: &[u8; 8] = b"SLOOMWAL";
const BATCH_MAGIC: &[u8; 3] = b"SLb";
const MARK_MAGIC: &[u8; 3] = b"SLm";

/// The header of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) number: u32,
    pub(crate) disk: DiskId,
    pub(crate) file_bytes: u64,
    pub(crate) first_sequence: u64,
}

/// An error from decoding a segment header.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    Newer(u32),
    Damaged { offset: u64, detail: &'static str },
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[0..8].copy_from_slice(HEADER_MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        let crc = crc32fast::hash(&bytes[0..12]);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.disk.0.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.file_bytes.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.first_sequence.to_le_bytes());
        let crc = rest_crc(&bytes);
        bytes[20..24].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<SegmentHeader, HeaderError> {
        if &bytes[0..8] != HEADER_MAGIC {
            return Err(HeaderError::Damaged { offset: 0, detail: "invalid segment magic number" });
        }
        if u32_at(bytes, 12) != crc32fast::hash(&bytes[0..12]) {
            return Err(HeaderError::Damaged { offset: 8, detail: "format version checksum mismatch" });
        }
        let version = u32_at(bytes, 8);
        if version > FORMAT_VERSION {
            return Err(HeaderError::Newer(version));
        }
        if version != FORMAT_VERSION || u32_at(bytes, 20) != rest_crc(bytes) {
            return Err(HeaderError::Damaged { offset: 16, detail: "header checksum mismatch" });
        }
        Ok(SegmentHeader {
            number: u32_at(bytes, 16),
            disk: DiskId(u64_at(bytes, 24)),
            file_bytes: u64_at(bytes, 32),
            first_sequence: u64_at(bytes, 40),
        })
    }
}

fn rest_crc(bytes: &[u8; HEADER_BYTES]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[16..20]);
    hasher.update(&bytes[24..]);
    hasher.finalize()
}

/// The location of a frame. It seeds the frame's checksums, so that the frame is valid nowhere else.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameLocation {
    pub(crate) disk: DiskId,
    pub(crate) segment: u32,
    pub(crate) offset: u64,
}

impl FrameLocation {
    fn crc(&self, bytes: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.disk.0.to_le_bytes());
        hasher.update(&self.segment.to_le_bytes());
        hasher.update(&self.offset.to_le_bytes());
        hasher.update(bytes);
        hasher.finalize()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Batch,
    Mark,
}

/// A verified frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) kind: FrameKind,
    pub(crate) sequence: u64,
    pub(crate) body_bytes: u32,
    pub(crate) records: u32,
    body_crc: u32,
}

impl FrameHeader {
    /// Returns the sequence number of the batch that belongs at this frame's offset.
    pub(crate) fn next_batch(&self) -> u64 {
        self.sequence + u64::from(self.kind == FrameKind::Mark)
    }

    /// Decodes the header at the start of `bytes`. Returns `None` if it is invalid.
    pub(crate) fn decode(location: FrameLocation, bytes: &[u8]) -> Option<FrameHeader> {
        let head = bytes.get(..FRAME_HEADER_BYTES)?;
        let kind = match &head[0..3] {
            magic if magic == BATCH_MAGIC => FrameKind::Batch,
            magic if magic == MARK_MAGIC => FrameKind::Mark,
            _ => return None,
        };
        if u32::from(head[3]) != FORMAT_VERSION || u32_at(head, 4) != location.crc(&head[8..]) {
            return None;
        }
        Some(FrameHeader {
            kind,
            sequence: u64_at(head, 8),
            body_bytes: u32_at(head, 16),
            records: u32_at(head, 20),
            body_crc: u32_at(head, 24),
        })
    }

    /// Returns the frame's body from `rest`, the bytes after the header, if it is complete and its checksum
    /// matches.
    pub(crate) fn body<'a>(&self, location: FrameLocation, rest: &'a [u8]) -> Option<&'a [u8]> {
        let body = rest.get(..self.body_bytes as usize)?;
        (location.crc(body) == self.body_crc).then_some(body)
    }
}

/// Pads a batch and fills in its header. `frame` holds [`FRAME_HEADER_BYTES`] placeholder bytes followed by
/// the records.
pub(crate) fn finish_batch(location: FrameLocation, sequence: u64, records: u32, frame: &mut Vec<u8>) {
    frame.resize(frame.len().next_multiple_of(FRAME_ALIGN), 0);
    let (head, body) = frame.split_at_mut(FRAME_HEADER_BYTES);
    write_frame_header(location, BATCH_MAGIC, sequence, records, body, head);
}

/// Encodes the mark that records that batch `sequence` is durable.
pub(crate) fn encode_mark(location: FrameLocation, sequence: u64) -> [u8; FRAME_HEADER_BYTES] {
    let mut head = [0; FRAME_HEADER_BYTES];
    write_frame_header(location, MARK_MAGIC, sequence, 0, &[], &mut head);
    head
}

fn write_frame_header(
    location: FrameLocation,
    magic: &[u8; 3],
    sequence: u64,
    records: u32,
    body: &[u8],
    head: &mut [u8],
) {
    let body_bytes =
        u32::try_from(body.len()).expect("a batch is smaller than a segment, which is under 4 GiB");
    head[0..3].copy_from_slice(magic);
    head[3] = FORMAT_VERSION as u8;
    head[8..16].copy_from_slice(&sequence.to_le_bytes());
    head[16..20].copy_from_slice(&body_bytes.to_le_bytes());
    head[20..24].copy_from_slice(&records.to_le_bytes());
    head[24..28].copy_from_slice(&location.crc(body).to_le_bytes());
    head[28..32].fill(0);
    let crc = location.crc(&head[8..]);
    head[4..8].copy_from_slice(&crc.to_le_bytes());
}

pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::record::{DiskRecord, LogId, Record};
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    const HEADER: SegmentHeader = SegmentHeader {
        number: 7,
        disk: DiskId(0x1122_3344_5566_7788),
        file_bytes: 65536,
        first_sequence: 42,
    };
    const LOCATION: FrameLocation = FrameLocation { disk: HEADER.disk, segment: 7, offset: 4096 };

    #[test]
    fn header_and_mark_encodings_are_stable() {
        let header = concat!(
            "534c4f4f4d57414c01000000a15ea93707000000c6bf84768877665544332211",
            "00000100000000002a0000000000000000000000000000000000000000000000",
        );
        assert_eq!(hex(&HEADER.encode()), header);
        let expected = "534c6d01eddbcd442a000000000000000000000000000000008449ed00000000";
        assert_eq!(hex(&encode_mark(LOCATION, 42)), expected);
    }

    #[test]
    fn batch_encoding_is_stable() {
        let mut frame = vec![0; FRAME_HEADER_BYTES];
        let record = Record::Append { log: LogId(18), index: 5, payload: Bytes::from_static(b"hello") };
        DiskRecord::from(record).encode(&mut frame);
        finish_batch(LOCATION, 42, 1, &mut frame);
        let expected = concat!(
            "534c6201b6895b872a0000000000000020000000010000007197676900000000",
            "a21b703705000000011200000000000000050000000000000068656c6c6f0000",
        );
        assert_eq!(hex(&frame), expected);
        let head = FrameHeader::decode(LOCATION, &frame).unwrap();
        assert_eq!((head.kind, head.sequence, head.records), (FrameKind::Batch, 42, 1));
        assert_eq!(head.body(LOCATION, &frame[FRAME_HEADER_BYTES..]), Some(&frame[FRAME_HEADER_BYTES..]));
    }

    #[test]
    fn header_bit_flips_are_detected() {
        let valid_bytes = HEADER.encode();
        assert_eq!(SegmentHeader::decode(&valid_bytes), Ok(HEADER));
        for bit in 0..HEADER_BYTES * 8 {
            let mut corrupt_bytes = valid_bytes;
            corrupt_bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                matches!(SegmentHeader::decode(&corrupt_bytes), Err(HeaderError::Damaged { .. })),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn newer_version_is_not_damage() {
        let mut bytes = HEADER.encode();
        bytes[8] = 2;
        let crc = crc32fast::hash(&bytes[0..12]);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(SegmentHeader::decode(&bytes), Err(HeaderError::Newer(2)));
    }

    #[test]
    fn moved_frame_is_invalid() {
        let bytes = encode_mark(LOCATION, 42);
        assert_eq!(FrameHeader::decode(LOCATION, &bytes).map(|head| head.sequence), Some(42));
        for other in [
            FrameLocation { offset: 4104, ..LOCATION },
            FrameLocation { segment: 8, ..LOCATION },
            FrameLocation { disk: DiskId(1), ..LOCATION },
        ] {
            assert_eq!(FrameHeader::decode(other, &bytes), None);
        }
    }
}
