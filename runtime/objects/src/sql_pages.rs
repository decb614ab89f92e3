//! An object's SQLite file, stored as rows of the bucket [`BUCKET`].
//!
//! ```text
//! "head"                              stamp (16 bytes) | page count (4 bytes) | the file's first 100 bytes
//! page number (8 hexadecimal digits)  offset of the gap (2 bytes) | the page without its gap
//! ```
//!
//! Integers are big-endian, and pages are numbered from 1. The *gap* is a page's longest run of zeros, which
//! is usually the free space of a B-tree node. A page of zeros has no row. The file header changes with every
//! write, so it is kept out of page 1. Each write also gets a new *stamp*: two files with the same stamp have
//! the same contents.

#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;

use crate::key_layout::{KeySpace, split_bucket_and_key};
use crate::object;
use crate::parts::UNSPLIT_BYTES_MAX;
use crate::state::StateError;

/// The bucket of the database. Guests cannot open it.
pub const BUCKET: &str = "$sql";
pub const HEAD_KEY: &[u8] = b"head";
/// The size of a page. With smaller pages, a call's log entry would overflow long before `batch_bytes`.
pub const PAGE_BYTES: usize = 4096;

const FILE_HEADER_BYTES: usize = 100;
pub(crate) const PAGE_KEY_BYTES: usize = 8;
/// The offset of the number of free pages in the file header.
const FREE_PAGES_OFFSET: usize = 36;
/// The unit in which gaps are searched.
const WORD_BYTES: usize = 8;

pub type Page = [u8; PAGE_BYTES];

/// The row that describes the file. An object without it has no database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub stamp: u128,
    pub page_count: u32,
    pub(crate) file_header: [u8; FILE_HEADER_BYTES],
}

impl Head {
    pub(crate) const EMPTY: Head = Head { stamp: 0, page_count: 0, file_header: [0; FILE_HEADER_BYTES] };

    /// Returns the head of a file without pages. `stamp` must never have been used.
    pub fn new(stamp: u128) -> Head {
        Head { stamp, ..Head::EMPTY }
    }

    /// Extends the file to include a page, and returns the page's row. A page of zeros has none.
    pub fn add_page(&mut self, number: u32, page: &Page) -> Option<Bytes> {
        self.page_count = self.page_count.max(number);
        if number != 1 {
            return encode_page(page);
        }
        let mut body = *page;
        self.file_header.copy_from_slice(&body[..FILE_HEADER_BYTES]);
        body[..FILE_HEADER_BYTES].fill(0);
        encode_page(&body)
    }

    /// Returns the size of the pages that are not free.
    pub fn used_bytes(&self) -> u64 {
        let free_pages =
            u32::from_be_bytes(std::array::from_fn(|index| self.file_header[FREE_PAGES_OFFSET + index]));
        u64::from(self.page_count.saturating_sub(free_pages)) * PAGE_BYTES as u64
    }

    pub fn decode(row: &[u8]) -> Result<Head, StateError> {
        let parse = || {
            let (stamp, rest) = row.split_first_chunk()?;
            let (page_count, file_header) = rest.split_first_chunk()?;
            Some(Head {
                stamp: u128::from_be_bytes(*stamp),
                page_count: u32::from_be_bytes(*page_count),
                file_header: file_header.try_into().ok()?,
            })
        };
        parse().ok_or_else(|| StateError::new("the head row of the SQL database is corrupt"))
    }

    pub fn encode(&self) -> Bytes {
        [&self.stamp.to_be_bytes()[..], &self.page_count.to_be_bytes(), &self.file_header].concat().into()
    }
}

/// Returns the key space of [`BUCKET`].
pub fn key_space() -> KeySpace {
    KeySpace::bucket(BUCKET).expect("the name is short")
}

/// Returns the key within [`BUCKET`] if a row of an object belongs to its database.
pub fn key_in_bucket(row: &[u8]) -> Option<&[u8]> {
    let (bucket, key) = split_bucket_and_key(row)?;
    (bucket? == BUCKET.as_bytes()).then_some(key)
}

/// Returns the range of an object's database in the workload's state.
pub(crate) fn object_range(object_key: &str) -> Range<Bytes> {
    let row = |key: Bytes| [object::prefix(object_key), key].concat().into();
    row(key_space().key(b""))..row(key_space().end())
}

pub fn page_key(number: u32) -> [u8; PAGE_KEY_BYTES] {
    std::array::from_fn(|digit| b"0123456789abcdef"[(number >> (28 - 4 * digit)) as usize & 15])
}

/// Returns the number of a page's row, or `None` for any other key.
pub fn parse_page_key(key: &[u8]) -> Option<u32> {
    let number = u32::from_str_radix(str::from_utf8(key).ok()?, 16).ok()?;
    (page_key(number) == key).then_some(number)
}

/// Returns a page as it is in the file, given its row if it has one.
pub fn decode_page(head: &Head, number: u32, row: Option<&[u8]>) -> Result<Box<Page>, StateError> {
    let mut page = Box::new([0; PAGE_BYTES]);
    decode_into(head, number, row, &mut page).map(|()| page)
}

pub(crate) fn decode_into(
    head: &Head,
    number: u32,
    row: Option<&[u8]>,
    page: &mut Page,
) -> Result<(), StateError> {
    let parts = row.unwrap_or(&[0, 0]).split_first_chunk().and_then(|(offset, data)| {
        let gap_bytes = PAGE_BYTES.checked_sub(data.len())?;
        Some((data.split_at_checked(u16::from_be_bytes(*offset).into())?, gap_bytes))
    });
    let ((before, after), gap_bytes) =
        parts.ok_or_else(|| StateError::new(format!("page {number} of the SQL database is corrupt")))?;
    page[..before.len()].copy_from_slice(before);
    page[before.len()..][..gap_bytes].fill(0);
    page[before.len() + gap_bytes..].copy_from_slice(after);
    if number == 1 {
        page[..FILE_HEADER_BYTES].copy_from_slice(&head.file_header);
    }
    Ok(())
}

fn encode_page(page: &Page) -> Option<Bytes> {
    let (mut gap, mut run_start) = (0..0, 0);
    for (index, word) in page.as_chunks::<WORD_BYTES>().0.iter().enumerate() {
        let end = (index + 1) * WORD_BYTES;
        if *word != [0; WORD_BYTES] {
            run_start = end;
        } else if end - run_start > gap.len() {
            gap = run_start..end;
        }
    }
    let offset = (gap.start as u16).to_be_bytes();
    (gap.len() < PAGE_BYTES).then(|| [&offset, &page[..gap.start], &page[gap.end..]].concat().into())
}

/// Returns the number of pages that one log entry can change. More need a
/// [patch](crate::staged_restore::patch).
///
/// Large calls store their values as [parts](crate::parts), but each page still has rows in the call's own
/// log entry. The worst case is a short page that replaces a split one: its key, a value as long as the key
/// plus 64 bytes, the key of the old manifest, and 40 bytes of headers and markers.
pub(crate) fn pages_per_entry_max(object_key: &str) -> usize {
    let row_key_bytes = (object_key.len() + 2) + (BUCKET.len() + 2) + PAGE_KEY_BYTES;
    UNSPLIT_BYTES_MAX / (3 * row_key_bytes + 104)
}
