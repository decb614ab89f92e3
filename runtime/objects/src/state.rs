//! The state that a call sees, and the changes that it leaves: the interface between guests and the storage
//! of shards.

use bytes::Bytes;

/// [`StateView::scan`], or [`StateView::scan_keys`].
pub type Scan = fn(
    &(dyn StateView + 'static),
    &[u8],
    Option<&[u8]>,
    usize,
    usize,
) -> Result<Vec<(Bytes, Bytes)>, StateError>;

/// One workload's state on one shard, as of the start of a call. It does not change while the call runs.
///
/// A guest's reads end here, on the guest's own fiber. They may wait for a disk, but for nothing else.
///
/// Keys are ordered by their bytes, in the layout of [`key_layout`](crate::key_layout).
pub trait StateView: Send + Sync {
    /// Reads the value of a key.
    ///
    /// # Errors
    /// Where the state cannot be read; it ends the call.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError>;

    /// Reads rows in order, from `start` and before `end`: at most `rows` of them, ending with the row that
    /// brings keys and values to `bytes` or more. An answer with fewer rows and fewer bytes is the last one.
    ///
    /// # Errors
    /// Where the state cannot be read; it ends the call.
    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError>;

    /// As [`StateView::scan`], for who needs the keys alone: large values may be left out.
    ///
    /// # Errors
    /// As [`StateView::scan`].
    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan(start, end, rows, bytes)
    }

    /// Bytes of all keys and values together, for the quota. Every write asks for it, so it must be available
    /// at once.
    fn bytes(&self) -> u64;

    /// Sets by how many bytes this call may make the state larger, for as long as the view is kept. Says by
    /// how many the calls beside it may.
    fn reserve(&self, _bytes: u64) -> u64 {
        0
    }

    /// Whether it is the state of one object, and not that of a shard.
    fn is_object(&self) -> bool {
        false
    }
}

/// The state could not be read: a fault of this node, not of the guest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StateError(String);

/// One change that a call made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The key, as the state has it.
    pub key: Bytes,
    /// The key's new value; none removes the key.
    pub value: Option<Bytes>,
}

impl StateError {
    /// An error in words.
    pub fn new(words: impl Into<String>) -> StateError {
        StateError(words.into())
    }
}
