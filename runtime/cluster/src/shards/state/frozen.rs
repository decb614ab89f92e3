//! A view of a served shard's state at one log position, which can be read while calls continue.
//!
//! The view holds a copy of the overlay, and blocks the shard's flush so that the database does not change.
//! The longer it lives, the more of the shard's log accumulates in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_sharding::ids::Tail;
use shardloom_store::state::Direction;

use super::db::StateDb;
use super::error::StateError;
use super::keys::{StateCopy, state_key};
use super::scan::{PageRequest, ScanLimit, merge};
use super::unflushed::FlushHold;
use crate::blocking::blocking;

/// Sorts after every key. No key starts with two 255 bytes, because the first byte is a name's length and the
/// second belongs to the name.
const AFTER_ALL: &[u8] = &[0xff, 0xff];

/// A shard's state at one position.
#[derive(Debug)]
pub struct FrozenState {
    tail: Tail,
    parts: Arc<FrozenInner>,
}

#[derive(Debug)]
struct FrozenInner {
    db: Arc<StateDb>,
    copy: StateCopy,
    overlay: BTreeMap<Bytes, Option<Bytes>>,
    hold: FlushHold,
}

impl FrozenState {
    pub(super) fn new(
        tail: Tail,
        db: Arc<StateDb>,
        copy: StateCopy,
        overlay: BTreeMap<Bytes, Option<Bytes>>,
        hold: FlushHold,
    ) -> FrozenState {
        FrozenState { tail, parts: Arc::new(FrozenInner { db, copy, overlay, hold }) }
    }

    /// Returns the last entry in this view. [`ServedState::committed`](super::ServedState::committed) reports
    /// whether it is committed.
    pub fn tail(&self) -> Tail {
        self.tail
    }

    /// Returns the bytes of the shard's log that have accumulated in memory while this view blocks the flush.
    pub fn waiting_bytes(&self) -> u64 {
        self.parts.hold.waiting_bytes()
    }

    /// Returns the value of a workload's key. May block on disk I/O.
    pub fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let key = state_key(workload, key);
        match self.parts.overlay.get(&key) {
            Some(value) => Ok(value.clone()),
            None => self.parts.db.get(self.parts.copy, &key),
        }
    }

    /// Reads the rows of all workloads from `start`, in order. A key is the length of the workload's name,
    /// the name, and the row key.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn read(&self, start: Bytes, limit: ScanLimit) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let parts = self.parts.clone();
        blocking(move || parts.read(start, limit)).await
    }
}

impl FrozenInner {
    fn read(&self, start: Bytes, limit: ScanLimit) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        read_page(&self.db, self.copy, &self.overlay, start, limit)
    }
}

/// Reads the rows of all workloads from `start`, with the changes in `overlay`. Blocks on disk I/O.
pub(super) fn read_page(
    db: &StateDb,
    copy: StateCopy,
    overlay: &BTreeMap<Bytes, Option<Bytes>>,
    start: Bytes,
    limit: ScanLimit,
) -> Result<Vec<(Bytes, Bytes)>, StateError> {
    let keys = start..Bytes::from_static(AFTER_ALL);
    merge(
        PageRequest { keys, direction: Direction::Forward, limit },
        |page| {
            let rows = overlay.range(page.keys.clone());
            Ok(page.take(rows.map(|(key, value)| (key.clone(), value.clone()))))
        },
        |page| db.page(copy, page, true),
    )
}
