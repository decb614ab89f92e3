//! An in-memory store of a workload's rows, for the simulation and tests.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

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
        let rows_from_start = self.0.range::<[u8], _>((Included(start), Unbounded));
        let (mut page, mut sum) = (Vec::new(), 0);
        for (key, value) in
            rows_from_start.take_while(|(key, _)| end.is_none_or(|end| &key[..] < end)).take(rows)
        {
            sum += key.len() + value.len();
            page.push((key.clone(), value.clone()));
            if sum >= bytes {
                break;
            }
        }
        Ok(page)
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}
