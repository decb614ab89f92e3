//! The framing of the encoding: magic number, format version, sections and checksum.

use std::fmt;
use std::ops::RangeInclusive;

use serde::de::{Error, SeqAccess, Visitor};

use super::bits::{BitReader, BitWriter, bits_of, packed_bytes};
use super::columns::{COLUMNS_MAX, NumberReader, RowWriter};
use super::{CodecError, decode_map};
use crate::ids::{DiskId, NodeId, Replica};
use crate::map::{SLOTS_MAX, ShardMap};

const FORMAT_VERSION: u8 = 1;
const HEAD_BYTES: usize = 5;
const CHECKSUM_BYTES: usize = 4;
const TABLE_ENTRY_BYTES: usize = 16;

/// Maximum size of a 64-bit varint.
const VARINT_BYTES_MAX: u32 = 10;

/// The kind of content in a frame.
#[derive(Clone, Copy)]
pub(super) enum FrameKind {
    Map,
    Changes,
}

impl FrameKind {
    fn magic(self) -> &'static [u8; 4] {
        match self {
            FrameKind::Map => b"SLmp",
            FrameKind::Changes => b"SLch",
        }
    }
}

pub(super) struct FrameWriter {
    out: Vec<u8>,
}

impl FrameWriter {
    pub(super) fn new(kind: FrameKind) -> FrameWriter {
        let mut out = kind.magic().to_vec();
        out.push(FORMAT_VERSION);
        FrameWriter { out }
    }

    pub(super) fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.out.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.out.push(number as u8);
    }

    pub(super) fn table(&mut self, table: &[Replica]) {
        self.varint(table.len() as u64);
        for replica in table {
            self.out.extend_from_slice(&replica.node.0.to_le_bytes());
            self.out.extend_from_slice(&replica.disk.0.to_le_bytes());
        }
    }

    /// Writes a `numbers` section. `range` spans their minimum and maximum, and is empty if there are none.
    pub(super) fn numbers(
        &mut self,
        range: RangeInclusive<u64>,
        numbers: impl ExactSizeIterator<Item = u64>,
    ) {
        let (min, max) = range.into_inner();
        let min = min.min(max);
        let bits = bits_of(max - min);
        self.varint(min);
        self.out.push(bits as u8);
        if bits > 0 {
            let mut fields = BitWriter::new(&mut self.out, numbers.len(), bits);
            numbers.for_each(|number| fields.put(number - min));
            fields.finish();
        }
    }

    /// Writes rows, each as its `C` indices into a table of `table_len` entries.
    pub(super) fn rows<const C: usize>(
        &mut self,
        table_len: usize,
        rows: impl ExactSizeIterator<Item = [u16; C]>,
    ) {
        self.out.push(C as u8);
        let mut writer = RowWriter::<C>::new(&mut self.out, rows.len(), table_len);
        rows.for_each(|row| writer.put(row));
        writer.finish();
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        let checksum = crc32fast::hash(&self.out);
        self.out.extend_from_slice(&checksum.to_le_bytes());
        self.out
    }
}

pub(super) struct FrameReader<'a> {
    remaining: &'a [u8],
    bytes: usize,
}

impl<'a> FrameReader<'a> {
    pub(super) fn open(kind: FrameKind, bytes: &'a [u8]) -> Result<FrameReader<'a>, CodecError> {
        let length_error = CodecError::Length { bytes: bytes.len() };
        let (head, _) = bytes.split_at_checked(HEAD_BYTES).ok_or(length_error)?;
        if !head.starts_with(kind.magic()) {
            return Err(CodecError::Magic);
        }
        let version = head[HEAD_BYTES - 1];
        if version != FORMAT_VERSION {
            return Err(CodecError::Version { version });
        }
        let (checksummed_bytes, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(length_error)?;
        let remaining = checksummed_bytes.get(HEAD_BYTES..).ok_or(length_error)?;
        if crc32fast::hash(checksummed_bytes) != u32::from_le_bytes(*checksum) {
            return Err(CodecError::Checksum);
        }
        Ok(FrameReader { remaining, bytes: bytes.len() })
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], CodecError> {
        let (head, remaining) =
            self.remaining.split_at_checked(count).ok_or(CodecError::Length { bytes: self.bytes })?;
        self.remaining = remaining;
        Ok(head)
    }

    fn byte(&mut self) -> Result<u8, CodecError> {
        self.take(1).map(|byte| byte[0])
    }

    fn varint(&mut self) -> Result<u64, CodecError> {
        let mut number = 0u64;
        for index in 0..VARINT_BYTES_MAX {
            let byte = self.byte()?;
            let part = u64::from(byte & 0x7f);
            let shifted_part = part << (7 * index);
            if shifted_part >> (7 * index) != part {
                break;
            }
            number |= shifted_part;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(CodecError::Invalid { what: "a number exceeds 64 bits" })
    }

    /// Reads a count. Fails with the message `field` if it exceeds `max`.
    pub(super) fn count(&mut self, max: usize, field: &'static str) -> Result<usize, CodecError> {
        let count = self.varint()?;
        usize::try_from(count).ok().filter(|count| *count <= max).ok_or(CodecError::Invalid { what: field })
    }

    pub(super) fn table(&mut self) -> Result<Vec<Replica>, CodecError> {
        let count = self.count(SLOTS_MAX, "the replica table is too long")?;
        let entries = self.take(count * TABLE_ENTRY_BYTES)?;
        let word = |bytes: &[u8]| {
            let mut word = [0; 8];
            word.copy_from_slice(bytes);
            u64::from_le_bytes(word)
        };
        let table: Vec<Replica> = entries
            .as_chunks::<TABLE_ENTRY_BYTES>()
            .0
            .iter()
            .map(|entry| Replica { node: NodeId(word(&entry[..8])), disk: DiskId(word(&entry[8..])) })
            .collect();
        if table.is_sorted_by(|a, b| a < b) {
            Ok(table)
        } else {
            Err(CodecError::Invalid { what: "the replica table is not sorted" })
        }
    }

    pub(super) fn numbers(&mut self, count: usize) -> Result<NumberReader<'a>, CodecError> {
        let min = self.varint()?;
        let bits = u32::from(self.byte()?);
        if bits > u64::BITS {
            return Err(CodecError::Invalid { what: "a number exceeds 64 bits" });
        }
        let packed_numbers = self.take(packed_bytes(count, bits))?;
        Ok(NumberReader::new(min, BitReader::new(packed_numbers, bits)))
    }

    /// Reads the column count and the packed bytes of a `rows` section.
    pub(super) fn rows(&mut self, table_len: usize, count: usize) -> Result<(usize, &'a [u8]), CodecError> {
        let columns = usize::from(self.byte()?);
        if columns > COLUMNS_MAX {
            return Err(CodecError::Invalid { what: "too many replicas for a shard" });
        }
        let bits = bits_of(table_len as u64);
        Ok((columns, self.take(packed_bytes(columns * count, bits))?))
    }

    pub(super) fn finish(self) -> Result<(), CodecError> {
        if self.remaining.is_empty() { Ok(()) } else { Err(CodecError::Length { bytes: self.bytes }) }
    }
}

/// Deserializes a map's bytes from any format, including those that represent bytes as a list of numbers.
pub(super) struct MapVisitor;

impl<'de> Visitor<'de> for MapVisitor {
    type Value = ShardMap;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a shard map")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<ShardMap, E> {
        decode_map(bytes).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<ShardMap, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = seq.next_element()? {
            bytes.push(byte);
        }
        self.visit_bytes(&bytes)
    }
}
