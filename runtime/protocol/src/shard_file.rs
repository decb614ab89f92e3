//! The format of one shard's state in a backup, both on disk and in transit.
//!
//! ```text
//! header  "SLSB" | version u8 | shard u32 | stamp u64 | position u64
//! row     key bytes u16 | value bytes u32 | key | value        repeated, in key order
//! end     0 u16 | rows u64 | crc32 of everything before it u32
//! ```
//!
//! Integers are little-endian. Stamp and position identify the last log entry that the rows include. A key is
//! a state key: the length of the workload's name (u8), the name, and the key within the workload. It is
//! therefore never empty, and a key length of 0 ends the rows.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};

const MAGIC: &[u8; 4] = b"SLSB";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 25;
/// The size of a row's header, which precedes its key.
const ROW_HEADER_BYTES: usize = 6;
/// The size of the trailer after its 0 marker.
const END_BYTES: usize = 12;
/// Maximum value size that the decoder accepts: more than any version has allowed.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// Identifies a shard and the log position of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardFileHeader {
    pub shard: ShardId,
    /// The last log entry that the rows include.
    pub tail: Tail,
}

/// One row of a shard's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateRow {
    /// The length of the workload's name, the name, and the key within the workload.
    pub key: Bytes,
    pub value: Bytes,
}

/// A decoded part of a shard file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardFilePart {
    /// The first part.
    Header(ShardFileHeader),
    Row(StateRow),
    /// The last part, with the row count. The file is complete.
    End(u64),
}

/// An error in encoding or decoding a shard file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShardFileError {
    /// The magic number or a field is invalid.
    #[error("not a valid shard snapshot")]
    Malformed,
    /// Written by a newer version.
    #[error("the snapshot has format {found}, but this build supports up to {VERSION}; upgrade shardloom")]
    NewerVersion {
        /// The file's format version.
        found: u8,
    },
    /// The checksum or the row count does not match the contents.
    #[error("the snapshot is damaged: checksum or row count mismatch")]
    Damaged,
    /// A key or a value is too long for its length field.
    #[error("a row of {bytes} bytes is too large for a shard snapshot")]
    TooLong { bytes: usize },
}

impl StateRow {
    /// Creates a row from a workload or namespace, and the key within it.
    pub fn new(workload: &str, key: &[u8], value: Bytes) -> StateRow {
        // A name has at most 128 bytes, and a namespace's index at most 20.
        let length = u8::try_from(workload.len()).unwrap_or(u8::MAX);
        StateRow { key: [&[length], workload.as_bytes(), key].concat().into(), value }
    }

    /// Splits the key into the workload and the key within it.
    pub fn split_key(&self) -> Result<(&str, Bytes), ShardFileError> {
        let name_bytes = usize::from(*self.key.first().ok_or(ShardFileError::Malformed)?);
        let name = self.key.get(1..=name_bytes).ok_or(ShardFileError::Malformed)?;
        let name = std::str::from_utf8(name).map_err(|_| ShardFileError::Malformed)?;
        Ok((name, self.key.slice(1 + name_bytes..)))
    }

    fn encode(&self, out: &mut BytesMut) -> Result<(), ShardFileError> {
        let too_long = |bytes| ShardFileError::TooLong { bytes };
        let key = u16::try_from(self.key.len()).ok().filter(|bytes| *bytes > 0);
        out.put_u16_le(key.ok_or(too_long(self.key.len()))?);
        let value = Some(self.value.len()).filter(|bytes| *bytes <= VALUE_BYTES_MAX);
        out.put_u32_le(value.ok_or(too_long(self.value.len()))? as u32);
        out.put_slice(&self.key);
        out.put_slice(&self.value);
        Ok(())
    }
}

/// Encodes rows without a header or trailer.
pub fn encode_rows<'a>(rows: impl IntoIterator<Item = &'a StateRow>) -> Result<Bytes, ShardFileError> {
    let mut out = BytesMut::new();
    rows.into_iter().try_for_each(|row| row.encode(&mut out))?;
    Ok(out.freeze())
}

/// Decodes rows without a header or trailer.
pub fn decode_rows(mut bytes: Bytes) -> Result<Vec<StateRow>, ShardFileError> {
    let mut rows = Vec::new();
    while !bytes.is_empty() {
        rows.push(take_row(&mut bytes)?.ok_or(ShardFileError::Malformed)?);
    }
    Ok(rows)
}

/// Takes a row from the front of `bytes`, or returns `None` if it is incomplete.
fn take_row<B: Buf>(bytes: &mut B) -> Result<Option<StateRow>, ShardFileError> {
    let mut head = bytes.chunk();
    if head.len() < ROW_HEADER_BYTES {
        return Ok(None);
    }
    let (key_bytes, value_bytes) = (usize::from(head.get_u16_le()), head.get_u32_le() as usize);
    if key_bytes == 0 || value_bytes > VALUE_BYTES_MAX {
        return Err(ShardFileError::Malformed);
    }
    if head.len() < key_bytes + value_bytes {
        return Ok(None);
    }
    bytes.advance(ROW_HEADER_BYTES);
    Ok(Some(StateRow { key: bytes.copy_to_bytes(key_bytes), value: bytes.copy_to_bytes(value_bytes) }))
}

/// A streaming encoder for a shard file.
#[derive(Clone, Debug, Default)]
pub struct ShardFileEncoder {
    hasher: crc32fast::Hasher,
    rows: u64,
}

impl ShardFileEncoder {
    /// Encodes the header.
    pub fn header(&mut self, header: &ShardFileHeader) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_BYTES);
        out.put_slice(MAGIC);
        out.put_u8(VERSION);
        out.put_u32_le(header.shard.0);
        out.put_u64_le(header.tail.stamp.0);
        out.put_u64_le(header.tail.position.0);
        self.hasher.update(&out);
        out.freeze()
    }

    /// Encodes the next rows.
    pub fn rows(&mut self, rows: &[StateRow]) -> Result<Bytes, ShardFileError> {
        let bytes = encode_rows(rows)?;
        self.hasher.update(&bytes);
        self.rows += rows.len() as u64;
        Ok(bytes)
    }

    /// Encodes the trailer.
    pub fn finish(mut self) -> Bytes {
        let mut out = BytesMut::with_capacity(2 + END_BYTES);
        out.put_u16_le(0);
        out.put_u64_le(self.rows);
        self.hasher.update(&out);
        out.put_u32_le(self.hasher.finalize());
        out.freeze()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DecoderStage {
    Header,
    Rows,
    Ended,
}

/// A streaming decoder for a shard file.
#[derive(Clone, Debug)]
pub struct ShardFileDecoder {
    buffer: BytesMut,
    hasher: crc32fast::Hasher,
    rows: u64,
    stage: DecoderStage,
}

impl Default for ShardFileDecoder {
    fn default() -> ShardFileDecoder {
        let (buffer, hasher) = (BytesMut::new(), crc32fast::Hasher::new());
        ShardFileDecoder { buffer, hasher, rows: 0, stage: DecoderStage::Header }
    }
}

impl ShardFileDecoder {
    /// Appends bytes to the input.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Whether the file was read to its end, with no trailing bytes.
    pub fn is_complete(&self) -> bool {
        self.stage == DecoderStage::Ended && self.buffer.is_empty()
    }

    /// Returns the next part, or `None` if more input is needed or the file has ended.
    pub fn next_part(&mut self) -> Result<Option<ShardFilePart>, ShardFileError> {
        match self.stage {
            DecoderStage::Header if self.buffer.len() < HEADER_BYTES => self.check_partial_header(),
            DecoderStage::Header => self.header().map(Some),
            DecoderStage::Rows if self.buffer.len() >= 2 && self.buffer[..2] == [0, 0] => self.end(),
            DecoderStage::Rows => self.row(),
            DecoderStage::Ended if self.buffer.is_empty() => Ok(None),
            DecoderStage::Ended => Err(ShardFileError::Malformed),
        }
    }

    fn check_partial_header(&self) -> Result<Option<ShardFilePart>, ShardFileError> {
        let prefix_len = MAGIC.len().min(self.buffer.len());
        if self.buffer[..prefix_len] == MAGIC[..prefix_len] {
            Ok(None)
        } else {
            Err(ShardFileError::Malformed)
        }
    }

    fn header(&mut self) -> Result<ShardFilePart, ShardFileError> {
        let mut header = self.buffer.split_to(HEADER_BYTES);
        self.hasher.update(&header);
        if header[..MAGIC.len()] != MAGIC[..] {
            return Err(ShardFileError::Malformed);
        }
        header.advance(MAGIC.len());
        match header.get_u8() {
            VERSION => {}
            version if version > VERSION => return Err(ShardFileError::NewerVersion { found: version }),
            _ => return Err(ShardFileError::Malformed),
        }
        let shard = ShardId(header.get_u32_le());
        let tail = Tail { stamp: Epoch(header.get_u64_le()), position: Position(header.get_u64_le()) };
        self.stage = DecoderStage::Rows;
        Ok(ShardFilePart::Header(ShardFileHeader { shard, tail }))
    }

    fn row(&mut self) -> Result<Option<ShardFilePart>, ShardFileError> {
        let mut unread_bytes = &self.buffer[..];
        let Some(row) = take_row(&mut unread_bytes)? else { return Ok(None) };
        let consumed_bytes = self.buffer.len() - unread_bytes.len();
        self.hasher.update(&self.buffer[..consumed_bytes]);
        self.buffer.advance(consumed_bytes);
        self.rows += 1;
        Ok(Some(ShardFilePart::Row(row)))
    }

    fn end(&mut self) -> Result<Option<ShardFilePart>, ShardFileError> {
        if self.buffer.len() < 2 + END_BYTES {
            return Ok(None);
        }
        let mut end = self.buffer.split_to(2 + END_BYTES);
        self.hasher.update(&end[..10]);
        end.advance(2);
        let (rows, checksum) = (end.get_u64_le(), end.get_u32_le());
        if rows != self.rows || checksum != self.hasher.clone().finalize() {
            return Err(ShardFileError::Damaged);
        }
        self.stage = DecoderStage::Ended;
        Ok(Some(ShardFilePart::End(rows)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> ShardFileHeader {
        ShardFileHeader { shard: ShardId(3), tail: Tail { stamp: Epoch(7), position: Position(9) } }
    }

    fn rows() -> Vec<StateRow> {
        let row =
            |key: &'static [u8], value: &'static [u8]| StateRow { key: key.into(), value: value.into() };
        vec![row(b"\x02wca", b"1"), row(b"\x02wcb", b"")]
    }

    fn file() -> Vec<u8> {
        let mut encoder = ShardFileEncoder::default();
        let parts = [encoder.header(&header()), encoder.rows(&rows()).unwrap(), encoder.finish()];
        parts.concat()
    }

    fn decode(bytes: &[u8], piece: usize) -> Result<Vec<ShardFilePart>, ShardFileError> {
        let (mut decoder, mut parts) = (ShardFileDecoder::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            decoder.feed(piece);
            while let Some(part) = decoder.next_part()? {
                parts.push(part);
            }
        }
        assert_eq!(decoder.is_complete(), matches!(parts.last(), Some(ShardFilePart::End(_))));
        Ok(parts)
    }

    #[test]
    fn format_is_stable_for_any_chunking() {
        let expected = [
            &b"SLSB\x01\x03\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0"[..],
            b"\x04\0\x01\0\0\0\x02wca1\x04\0\0\0\0\0\x02wcb",
            b"\0\0\x02\0\0\0\0\0\0\0",
        ]
        .concat();
        let checksum = crc32fast::hash(&expected).to_le_bytes();
        assert_eq!(checksum, [0x94, 0xf5, 0x01, 0x8b]);
        assert_eq!(file(), [&expected[..], &checksum].concat());
        let parts: Vec<ShardFilePart> = std::iter::once(ShardFilePart::Header(header()))
            .chain(rows().into_iter().map(ShardFilePart::Row))
            .chain([ShardFilePart::End(2)])
            .collect();
        for piece in 1..=file().len() {
            assert_eq!(decode(&file(), piece).as_ref(), Ok(&parts));
        }
    }

    #[test]
    fn detects_truncation_corruption_and_trailing_bytes() {
        let intact_file = file();
        for cut in 0..intact_file.len() {
            let parts = decode(&intact_file[..cut], 8);
            assert!(
                parts.is_ok_and(|parts| !matches!(parts.last(), Some(ShardFilePart::End(_)))),
                "cut at {cut}"
            );
        }
        for offset in 0..intact_file.len() {
            let mut altered_file = intact_file.clone();
            altered_file[offset] ^= 1;
            let parts = decode(&altered_file, 8);
            let has_end = parts.is_ok_and(|parts| matches!(parts.last(), Some(ShardFilePart::End(_))));
            assert!(!has_end, "byte {offset} is another, and nobody noticed");
        }
        assert_eq!(decode(&[&intact_file[..], b"x"].concat(), 8), Err(ShardFileError::Malformed));
        let mut newer = intact_file;
        newer[4] = 2;
        assert_eq!(decode(&newer, 8), Err(ShardFileError::NewerVersion { found: 2 }));
    }

    #[test]
    fn rows_round_trip_and_split_keys() {
        let bytes = encode_rows(&rows()).unwrap();
        assert_eq!(decode_rows(bytes.clone()), Ok(rows()));
        assert_eq!(decode_rows(bytes.slice(..bytes.len() - 1)), Err(ShardFileError::Malformed));
        assert_eq!(rows()[0].split_key(), Ok(("wc", Bytes::from_static(b"a"))));
        let short_row = StateRow { key: Bytes::from_static(b"\x05wc"), value: Bytes::new() };
        assert_eq!(short_row.split_key(), Err(ShardFileError::Malformed));
    }
}
