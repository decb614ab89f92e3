//! The rows that all objects of a workload share on a shard: kept replies, and messages on their way. Whoever
//! changes them has leave to, one after another (rule 28).

use std::time::Instant;

use bytes::Bytes;
use shardloom_host::{StateError, StateView, Write};
use shardloom_objects::inbox::Changed;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::WAITING;

/// Messages for a workload that wait on a shard to be carried out, at most: as many as a workload gets
/// through in some seconds.
pub const WAITING_MAX: usize = 10_000;
/// Messages of a workload that wait on a shard to be delivered, at most; those that stored calls send may be
/// more.
pub const UNDELIVERED_MAX: usize = 10_000;
/// Rows, and their bytes, that are counted at once.
const PAGE: (usize, usize) = (500, 1 << 20);

/// What the owner knows of them without reading.
#[derive(Debug)]
pub struct SharedRows {
    /// Since when the age of kept replies is not counted yet.
    pub uncounted: Instant,
    waiting: Option<usize>,
    undelivered: Option<usize>,
}

impl SharedRows {
    /// Those of an epoch that begins.
    pub fn begin() -> SharedRows {
        SharedRows { uncounted: Instant::now(), waiting: None, undelivered: None }
    }

    /// How many messages wait to be carried out; they are counted once, and then kept up to date by whoever
    /// changes them.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn waiting(&mut self, view: &dyn StateView) -> Result<&mut usize, StateError> {
        counted(&mut self.waiting, view, WAITING)
    }

    /// Counts a change of them that is about to be written, and gives its rows.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn count(&mut self, view: &dyn StateView, changed: Changed) -> Result<Vec<Write>, StateError> {
        let waiting = self.waiting(view)?;
        *waiting = waiting.saturating_add_signed(changed.waiting);
        Ok(changed.writes)
    }

    /// As [`SharedRows::waiting`], of those that wait to be delivered.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn undelivered(&mut self, view: &dyn StateView) -> Result<&mut usize, StateError> {
        counted(&mut self.undelivered, view, OUTBOX)
    }

    /// Has the messages counted anew, since a change of them was not written.
    pub fn recount(&mut self) {
        (self.waiting, self.undelivered) = (None, None);
    }
}

fn counted<'a>(
    count: &'a mut Option<usize>,
    view: &dyn StateView,
    kind: u8,
) -> Result<&'a mut usize, StateError> {
    let known = match *count {
        Some(known) => known,
        None => rows(view, kind)?,
    };
    Ok(count.insert(known))
}

fn rows(view: &dyn StateView, kind: u8) -> Result<usize, StateError> {
    let (mut count, mut start) = (0, Bytes::copy_from_slice(&[kind]));
    loop {
        let page = view.scan(&start, Some(&[kind + 1]), PAGE.0, PAGE.1)?;
        let Some((last, _)) = page.last() else { return Ok(count) };
        count += page.len();
        start = [&last[..], &[0]].concat().into();
    }
}
