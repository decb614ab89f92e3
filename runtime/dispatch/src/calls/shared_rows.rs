//! The rows that all of a workload's objects share on a shard: stored replies and pending messages. Writers
//! are serialized by a lock (rule 28).

use std::time::Instant;

use bytes::Bytes;
use shardloom_host::{StateError, StateView, Write};
use shardloom_objects::inbox::InboxUpdate;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::PENDING;

/// The maximum number of messages queued for a workload on one shard. A workload processes this many in a few
/// seconds.
pub const WAITING_MAX: usize = 10_000;
/// The maximum number of a workload's undelivered messages on one shard. Messages sent by stored calls may
/// exceed it.
pub const UNDELIVERED_MAX: usize = 10_000;
/// The rows and bytes to scan per page when counting.
const PAGE: (usize, usize) = (500, 1 << 20);

/// The owner's cached data about the shared rows.
#[derive(Debug)]
pub struct SharedRows {
    /// The time up to which the age of stored replies has been accounted for.
    pub aged_until: Instant,
    waiting: Option<usize>,
    undelivered: Option<usize>,
}

impl SharedRows {
    /// Creates the state for a new epoch.
    pub fn for_new_epoch() -> SharedRows {
        SharedRows { aged_until: Instant::now(), waiting: None, undelivered: None }
    }

    /// Returns the number of messages awaiting execution. They are counted once, and writers then keep the
    /// count up to date.
    pub fn waiting(&mut self, view: &dyn StateView) -> Result<&mut usize, StateError> {
        cached_count(&mut self.waiting, view, PENDING)
    }

    /// Updates the count for an inbox change that is about to be written, and returns its writes.
    pub fn track_change(
        &mut self,
        view: &dyn StateView,
        update: InboxUpdate,
    ) -> Result<Vec<Write>, StateError> {
        let waiting_count = self.waiting(view)?;
        *waiting_count = waiting_count.saturating_add_signed(update.pending_delta);
        Ok(update.writes)
    }

    /// Like [`SharedRows::waiting`], for messages awaiting delivery.
    pub fn undelivered(&mut self, view: &dyn StateView) -> Result<&mut usize, StateError> {
        cached_count(&mut self.undelivered, view, OUTBOX)
    }

    /// Discards the cached counts, because a counted change was not written.
    pub fn invalidate_counts(&mut self) {
        (self.waiting, self.undelivered) = (None, None);
    }
}

fn cached_count<'a>(
    count: &'a mut Option<usize>,
    view: &dyn StateView,
    kind: u8,
) -> Result<&'a mut usize, StateError> {
    let row_count = match *count {
        Some(row_count) => row_count,
        None => count_rows(view, kind)?,
    };
    Ok(count.insert(row_count))
}

fn count_rows(view: &dyn StateView, kind: u8) -> Result<usize, StateError> {
    let (mut count, mut start) = (0, Bytes::copy_from_slice(&[kind]));
    loop {
        let page = view.scan(&start, Some(&[kind + 1]), PAGE.0, PAGE.1)?;
        let Some((last, _)) = page.last() else { return Ok(count) };
        count += page.len();
        start = [&last[..], &[0]].concat().into();
    }
}
