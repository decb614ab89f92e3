//! The local copy of an object's rows, which can be larger than the memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use anyhow::Context;
use bytes::Bytes;
use shardloom_backup::bucket::scratch;
use shardloom_objects::state::{StateError, StateView};

type Rows = Result<Vec<(Bytes, Bytes)>, StateError>;

/// Rows whose values are in a temporary file.
pub(crate) struct RowFile {
    file: File,
    locations: BTreeMap<Bytes, Range<u64>>,
    bytes: u64,
}

impl RowFile {
    pub(crate) fn create() -> anyhow::Result<RowFile> {
        Ok(RowFile {
            file: tempfile::tempfile().with_context(scratch::write_error)?,
            locations: BTreeMap::new(),
            bytes: 0,
        })
    }

    pub(crate) fn insert(&mut self, key: Bytes, value: &[u8]) -> anyhow::Result<()> {
        self.file.write_all_at(value, self.bytes).with_context(scratch::write_error)?;
        let location = self.bytes..self.bytes + value.len() as u64;
        self.bytes = location.end + key.len() as u64;
        self.locations.insert(key, location);
        Ok(())
    }

    pub(crate) fn keys(&self, start: &[u8], end: Option<&[u8]>) -> impl DoubleEndedIterator<Item = &Bytes> {
        let keys = self.locations.range(Bytes::copy_from_slice(start)..).map(|(key, _)| key);
        keys.filter(move |key| end.is_none_or(|end| key[..] < *end))
    }

    fn read_rows<'a>(&self, keys: impl Iterator<Item = &'a Bytes>, max_bytes: usize) -> Rows {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for key in keys {
            let value = self.get(key)?.unwrap_or_default();
            bytes += key.len() + value.len();
            rows.push((key.clone(), value));
            if bytes >= max_bytes {
                break;
            }
        }
        Ok(rows)
    }
}

impl StateView for RowFile {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let Some(location) = self.locations.get(key) else { return Ok(None) };
        let mut value = vec![0; (location.end - location.start) as usize];
        self.file
            .read_exact_at(&mut value, location.start)
            .map_err(|error| StateError::new(error.to_string()))?;
        Ok(Some(value.into()))
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, max_rows: usize, max_bytes: usize) -> Rows {
        self.read_rows(self.keys(start, end).take(max_rows), max_bytes)
    }

    fn scan_reverse(&self, start: &[u8], end: Option<&[u8]>, max_rows: usize, max_bytes: usize) -> Rows {
        self.read_rows(self.keys(start, end).rev().take(max_rows), max_bytes)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}
