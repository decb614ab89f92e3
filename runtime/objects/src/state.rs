//! The state that a call reads and the changes that it makes: the interface between guests and shard storage.

use bytes::Bytes;

/// One workload's state on one shard, as of the start of a call. It does not change while the call runs.
///
/// A guest's reads are served here, on the guest's own fiber. They may wait for the disk, but for nothing
/// else.
///
/// Keys are ordered by their bytes, in the layout of [`key_layout`](crate::key_layout).
pub trait StateView: Send + Sync {
    /// Reads the value of a key. An error aborts the call.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError>;

    /// Reads up to `max_rows` rows in `start..end`, in order, stopping after the row that brings keys and
    /// values to at least `max_bytes`. A page that reaches neither limit is the last. An error aborts the
    /// call.
    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError>;

    /// Like [`StateView::scan`], but starts at the last row of the range, and reads in descending order.
    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError>;

    /// Like [`StateView::scan`], for callers that need only keys. Large values may be omitted.
    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan(start, end, max_rows, max_bytes)
    }

    /// Returns the total size of all keys and values, for the quota. Every write calls this, so it must not
    /// block.
    fn bytes(&self) -> u64;

    /// Reserves quota for this call's growth while the view lives, replacing its previous reservation.
    /// Returns the bytes reserved by concurrent calls.
    fn reserve(&self, _bytes: u64) -> u64 {
        0
    }

    /// Returns the [size](crate::object_size) of an object in a workload's state, or 0 if the view has no
    /// quotas.
    fn object_bytes(&self, _key: &str) -> Result<u64, StateError> {
        Ok(0)
    }

    /// Returns the size of the object whose state this is, or 0 for the state of a shard.
    fn own_bytes(&self) -> Result<u64, StateError> {
        Ok(0)
    }

    /// Whether this is the state of one object rather than of a shard.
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
    /// The state key.
    pub key: Bytes,
    /// The new value, or `None` to remove the key.
    pub value: Option<Bytes>,
}

impl StateError {
    pub fn new(message: impl Into<String>) -> StateError {
        StateError(message.into())
    }
}
