//! Submissions that share one wake-up of the writer.

use std::sync::Arc;

use super::core::{SpaceAccess, WalCore};
use super::error::WalError;
use super::record::Record;
use super::ticket::WriteTicket;

/// A group of submissions. An idle writer is woken when the group is dropped or the queue is full, so drop
/// the group before waiting for its tickets.
///
/// A group is not atomic, and it does not delay other submissions. A writer that is awake takes whatever is
/// queued.
#[derive(Debug)]
pub struct WriteGroup {
    core: Arc<WalCore>,
    is_empty: bool,
}

impl WriteGroup {
    pub(crate) fn new(core: Arc<WalCore>) -> WriteGroup {
        WriteGroup { core, is_empty: true }
    }

    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Like [`Wal::submit_on_reserve`](super::Wal::submit_on_reserve), but does not wake the writer.
    ///
    /// # Cancel safety
    /// If the future is dropped before it completes, nothing is submitted.
    pub async fn submit_on_reserve(&mut self, records: Vec<Record>) -> Result<WriteTicket, WalError> {
        self.is_empty = false;
        self.core.submit(records, SpaceAccess::Reserve).await
    }
}

impl Drop for WriteGroup {
    fn drop(&mut self) {
        if !self.is_empty {
            self.core.wake_writer();
        }
    }
}
