//! An in-memory store of a workload's rows, for the simulation and tests.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;

use crate::object_size;
use crate::state::{StateError, StateView, Write};

/// An in-memory [`StateView`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryState(pub BTreeMap<Bytes, Bytes>);

impl MemoryState {
    /// Applies a batch of writes in order.
    pub fn apply(&mut self, writes: impl IntoIterator<Item = Write>) {
        for Write { key, value } in writes {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>) -> Range<'_, Bytes, Bytes> {
        // `BTreeMap::range` panics if the end is before the start.
        let end = end.map_or(Unbounded, |end| Excluded(end.max(start)));
        self.0.range::<[u8], _>((Included(start), end))
    }
}

/// Collects rows up to and including the one that brings their size to `bytes`.
fn page<'a>(rows: impl Iterator<Item = (&'a Bytes, &'a Bytes)>, bytes: usize) -> Vec<(Bytes, Bytes)> {
    let (mut page, mut sum) = (Vec::new(), 0);
    for (key, value) in rows {
        sum += key.len() + value.len();
        page.push((key.clone(), value.clone()));
        if sum >= bytes {
            break;
        }
    }
    page
}

impl StateView for MemoryState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        Ok(page(self.range(start, end).take(rows), bytes))
    }

    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        Ok(page(self.range(start, end).rev().take(rows), bytes))
    }

    fn object_bytes(&self, key: &str) -> Result<u64, StateError> {
        object_size::measure(self, key)
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}
