//! The rows of a downloaded database.

use bytes::Bytes;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::state::{StateError, StateView};

type Rows = Result<Vec<(Bytes, Bytes)>, StateError>;

/// An immutable [`MemoryState`] that sums its size once. A transaction reads the size for every page that it
/// writes, so summing it each time would make a migration quadratic.
pub(super) struct LocalCopy {
    state: MemoryState,
    bytes: u64,
}

impl LocalCopy {
    pub(super) fn new(state: MemoryState) -> LocalCopy {
        LocalCopy { bytes: state.bytes(), state }
    }
}

impl StateView for LocalCopy {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.state.get(key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, max_rows: usize, max_bytes: usize) -> Rows {
        self.state.scan(start, end, max_rows, max_bytes)
    }

    fn scan_reverse(&self, start: &[u8], end: Option<&[u8]>, max_rows: usize, max_bytes: usize) -> Rows {
        self.state.scan_reverse(start, end, max_rows, max_bytes)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}
