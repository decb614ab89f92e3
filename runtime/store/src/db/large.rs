//! Large values, stored as chunks that are written atomically.
//!
//! Chunk 0 starts with the length (8 bytes) and the crc32 (4 bytes) of the whole value.

use bytes::{Bytes, BytesMut};

use super::error::DbError;
use super::{Table, VALUE_BYTES_MAX};

/// The maximum size of a large value, in bytes. The whole value is held in memory while it is read or
/// written, so callers enforce much lower limits on their input.
pub const LARGE_BYTES_MAX: usize = 1 << 30;

/// The separator between a table's name and the keys of its chunks.
const CHUNK_SEPARATOR: u8 = 1;
/// The size of the value's length and checksum.
const HEADER_BYTES: usize = 12;

impl Table {
    fn chunk_key(&self, key: &[u8], number: usize) -> Vec<u8> {
        let length = u32::try_from(key.len()).expect("a key is shorter than 4 GiB").to_be_bytes();
        let number = u32::try_from(number).expect("a large value is bounded").to_be_bytes();
        [&self.name, &[CHUNK_SEPARATOR][..], &length, key, &number].concat()
    }

    /// Sets a value of at most [`LARGE_BYTES_MAX`], split into chunks in one batch. Read it with
    /// [`Table::get_large`], not [`Table::get`]. Durable after the next checkpoint. Changes nothing on error.
    pub fn put_large(&self, key: &[u8], value: &[u8]) -> Result<(), DbError> {
        if value.len() > LARGE_BYTES_MAX {
            return Err(DbError::TooLarge { bytes: value.len(), bytes_max: LARGE_BYTES_MAX });
        }
        let mut encoded_value = BytesMut::with_capacity(HEADER_BYTES + value.len());
        encoded_value.extend_from_slice(&(value.len() as u64).to_le_bytes());
        encoded_value.extend_from_slice(&crc32fast::hash(value).to_le_bytes());
        encoded_value.extend_from_slice(value);
        let mut encoded_value = encoded_value.freeze();
        let (mut changes, old_chunk_count) = (Vec::new(), self.chunk_count(key)?);
        while !encoded_value.is_empty() {
            let chunk = encoded_value.split_to(encoded_value.len().min(VALUE_BYTES_MAX));
            changes.push((self.chunk_key(key, changes.len()), Some(chunk)));
        }
        changes.extend((changes.len()..old_chunk_count).map(|number| (self.chunk_key(key, number), None)));
        self.inner.apply(changes)
    }

    /// Returns a value set by [`Table::put_large`]. Fails with [`DbError::Damaged`] if a chunk is missing or
    /// corrupt.
    pub fn get_large(&self, key: &[u8]) -> Result<Option<Bytes>, DbError> {
        let mut value = BytesMut::new();
        for number in 0..self.chunk_count(key)? {
            let chunk = self.inner.get(&self.chunk_key(key, number))?;
            value.extend_from_slice(&chunk.ok_or_else(|| self.damaged(key))?);
        }
        if value.is_empty() {
            return Ok(None);
        }
        let head = value.split_to(HEADER_BYTES);
        let expected = (value.len() as u64).to_le_bytes();
        if head[..8] != expected || head[8..] != crc32fast::hash(&value).to_le_bytes() {
            return Err(self.damaged(key));
        }
        Ok(Some(value.freeze()))
    }

    /// Removes a value set by [`Table::put_large`]. Durable after the next checkpoint. Changes nothing on
    /// error.
    pub fn remove_large(&self, key: &[u8]) -> Result<(), DbError> {
        let old_chunk_count = self.chunk_count(key)?;
        self.inner.apply((0..old_chunk_count).map(|number| (self.chunk_key(key, number), None)))
    }

    fn chunk_count(&self, key: &[u8]) -> Result<usize, DbError> {
        let Some(first) = self.inner.get(&self.chunk_key(key, 0))? else { return Ok(0) };
        let bytes = first.first_chunk::<8>().ok_or_else(|| self.damaged(key))?;
        let bytes = usize::try_from(u64::from_le_bytes(*bytes)).map_err(|_| self.damaged(key))?;
        Ok(bytes.saturating_add(HEADER_BYTES).div_ceil(VALUE_BYTES_MAX))
    }

    fn damaged(&self, key: &[u8]) -> DbError {
        DbError::damaged(
            &self.inner.dir,
            format!("the large value at {:?} is incomplete", String::from_utf8_lossy(key)),
        )
    }
}
