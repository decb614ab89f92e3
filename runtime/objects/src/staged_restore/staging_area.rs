//! The rows of one object's staged restore.
//!
//! ```text
//! 0x0f, 0x0a, object key, 0x00                                  the marker
//! 0x0f, 0x0a, object key, 0x00, 0x00, key in the extract        0x00 and the value, or 0x01 and a manifest
//! 0x0f, 0x0a, object key, 0x00, 0x01, ID, number (2 bytes)      a chunk of a large value
//! ```
//!
//! In a rewind, a row can instead have the value 0x02, which removes it.
//!
//! A manifest has the format of those in [`parts`](crate::parts). Chunks are separate from parts so that all
//! rows of a restore are in one range. Their ID is a hash of the row's key, so a part that is uploaded again
//! overwrites them.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use sha2::{Digest, Sha256};

use crate::parts::{self, PART_BYTES, PartsId};
use crate::rows::{RowKind, STAGED};
use crate::state::{StateError, StateView, Write};

const ROW: u8 = 0;
const CHUNK: u8 = 1;

const INLINE: u8 = 0;
const CHUNKED: u8 = 1;
const REMOVED: u8 = 2;

/// The key layout of one object's staging area.
#[derive(Debug)]
pub(crate) struct StagingArea {
    prefix: Bytes,
}

/// The decoded value of a staged row.
#[derive(Debug)]
pub(crate) enum StagedValue {
    Inline(Bytes),
    Chunked {
        /// The common prefix of the chunks' rows.
        chunk_prefix: Bytes,
        bytes: usize,
    },
    Removed,
}

impl StagingArea {
    pub(crate) fn new(key: &str) -> StagingArea {
        StagingArea { prefix: [&STAGED, key.as_bytes(), &[0]].concat().into() }
    }

    /// Returns the same layout under another prefix.
    pub(crate) fn with_prefix(prefix: Bytes) -> StagingArea {
        StagingArea { prefix }
    }

    /// Returns the exclusive upper bound of the staged rows, which precede the chunks.
    pub(crate) fn rows_end(&self) -> Bytes {
        [&self.prefix[..], &[CHUNK]].concat().into()
    }

    pub(crate) fn marker_row(&self) -> Bytes {
        self.prefix.clone()
    }

    /// Returns the range of the marker and all staged rows.
    pub(crate) fn range(&self) -> Range<Bytes> {
        self.marker_row()..self.contents().end
    }

    /// Returns the range of the staged rows and their chunks.
    pub(crate) fn contents(&self) -> Range<Bytes> {
        self.row(&[])..[&self.prefix[..], &[CHUNK + 1]].concat().into()
    }

    /// Returns the range of the staged rows from kind `first` to kind `last`.
    pub(crate) fn kinds(&self, first: RowKind, last: RowKind) -> Range<Bytes> {
        self.row(&[first as u8])..self.row(&[last as u8 + 1])
    }

    /// Returns the key under which a row of the extract is staged.
    pub(crate) fn row(&self, extract_row: &[u8]) -> Bytes {
        [&self.prefix[..], &[ROW], extract_row].concat().into()
    }

    /// Returns the key in the extract if `row` is a staged row of this object.
    pub(crate) fn parse_row(&self, row: &Bytes) -> Option<Bytes> {
        Some(row.slice_ref(row.strip_prefix(&self.prefix[..])?.strip_prefix(&[ROW])?))
    }

    /// Returns the writes that stage a row. Its chunks come first.
    pub(crate) fn stage(&self, row: &[u8], value: &Bytes) -> Vec<Write> {
        if value.len() <= PART_BYTES {
            return vec![Write { key: self.row(row), value: Some([&[INLINE], &value[..]].concat().into()) }];
        }
        let id: PartsId = Sha256::digest(row).first_chunk().copied().unwrap_or_default();
        let chunks =
            chunk_rows(&self.chunk_prefix(id), value.len()).into_iter().zip(value.chunks(PART_BYTES));
        let chunks = chunks.map(|(key, chunk)| Write { key, value: Some(value.slice_ref(chunk)) });
        let manifest = [&[CHUNKED], &parts::encode_manifest(id, value.len())[..]].concat();
        chunks.chain([Write { key: self.row(row), value: Some(manifest.into()) }]).collect()
    }

    pub(crate) fn stage_removal(&self, row: &[u8]) -> Write {
        Write { key: self.row(row), value: Some(Bytes::from_static(&[REMOVED])) }
    }

    pub(crate) fn decode(&self, stored: &Bytes) -> Result<StagedValue, StateError> {
        match stored.split_first() {
            Some((&INLINE, _)) => Ok(StagedValue::Inline(stored.slice(1..))),
            Some((&CHUNKED, manifest)) => Ok(StagedValue::Chunked {
                chunk_prefix: self.chunk_prefix(parts::id_in_manifest(manifest)?),
                bytes: parts::size_in_manifest(manifest)?,
            }),
            Some((&REMOVED, _)) => Ok(StagedValue::Removed),
            _ => Err(StateError::new("a staged row is corrupt")),
        }
    }

    /// Returns the value of a staged row, and the rows of its chunks.
    pub(crate) fn load(
        &self,
        view: &dyn StateView,
        stored: &Bytes,
    ) -> Result<(Bytes, Vec<Bytes>), StateError> {
        match self.decode(stored)? {
            StagedValue::Inline(value) => Ok((value, Vec::new())),
            StagedValue::Chunked { chunk_prefix, bytes } => {
                let (rows, mut value) = (chunk_rows(&chunk_prefix, bytes), BytesMut::with_capacity(bytes));
                for row in &rows {
                    let chunk = view.get(row)?.ok_or_else(|| StateError::new("a staged chunk is missing"))?;
                    value.extend_from_slice(&chunk);
                }
                Ok((value.freeze(), rows))
            }
            StagedValue::Removed => Err(StateError::new("a staged row has no value")),
        }
    }

    fn chunk_prefix(&self, id: PartsId) -> Bytes {
        [&self.prefix[..], &[CHUNK], &id].concat().into()
    }
}

/// Returns the object that a marker, a staged row or a chunk belongs to.
pub(crate) fn object_of(row: &[u8]) -> Option<&str> {
    str::from_utf8(row.strip_prefix(&STAGED)?.split(|byte| *byte == 0).next()?).ok()
}

fn chunk_rows(prefix: &[u8], bytes: usize) -> Vec<Bytes> {
    let numbers = 0..bytes.div_ceil(PART_BYTES) as u16;
    numbers.map(|number| [prefix, &number.to_be_bytes()].concat().into()).collect()
}
