//! Finds dates of timers that a wrong clock has put too far off: once it is set right, they would be waited
//! for.
//!
//! All dates that are to come are looked through, page by page, where this node begins to serve, and whenever
//! the cluster's time was set back.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use shardloom_host::StateError;
use shardloom_objects::timers::{DUE, Timer, due_row};

use crate::server::calls::places::Place;
use crate::server::state::ShardState;

/// Rows of a page: milliseconds of reading, while timers that are due wait.
const PAGE_ROWS: usize = 256;

/// Where dates are still to be looked through, and from which row on.
#[derive(Debug, Default)]
pub(super) struct LaterDates {
    places: BTreeMap<Place, Bytes>,
    /// The place that had its turn last: one that has to wait for room holds up no other.
    last: Option<Place>,
}

impl LaterDates {
    /// Has all dates of a place looked through that come after `now`.
    pub(super) fn note(&mut self, place: Place, now: u64) {
        self.go_on(place, [&[DUE][..], &now.saturating_add(1).to_be_bytes()].concat().into());
    }

    /// Has a place looked through from this row on.
    pub(super) fn go_on(&mut self, place: Place, from: Bytes) {
        self.places.insert(place, from);
    }

    /// Takes the next place in turn, and its row.
    pub(super) fn take(&mut self) -> Option<(Place, Bytes)> {
        let after = self.last.as_ref().and_then(|last| self.places.range((Excluded(last), Unbounded)).next());
        let next = after.or_else(|| self.places.first_key_value()).map(|(place, _)| place.clone())?;
        let from = self.places.remove(&next)?;
        self.last = Some(next.clone());
        Some((next, from))
    }

    /// Whether nothing is left to look through.
    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }
}

/// Timers of a page that fire now, by their rows of [`DUE`]; and where the next page begins, if there is one.
///
/// # Errors
/// The state cannot be read.
pub(super) fn firing_early(
    state: &dyn ShardState,
    workload: &str,
    from: &[u8],
    now: u64,
) -> Result<(Vec<Bytes>, Option<Bytes>), StateError> {
    let mut rows = state.scan(workload, from, Some(&[DUE + 1]), PAGE_ROWS, usize::MAX)?;
    let next =
        rows.last().filter(|_| rows.len() == PAGE_ROWS).map(|(last, _)| [last, &[0][..]].concat().into());
    rows.retain(|(row, _)| {
        let Some((_, name)) = due_row(row) else { return false };
        let timer = state.get(workload, &name.row()).ok().flatten().and_then(|row| Timer::decode(&row).ok());
        timer.is_some_and(|timer| timer.fires(name.name, now))
    });
    Ok((rows.into_iter().map(|(row, _)| row).collect(), next))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shardloom_sharding::ids::ShardId;

    use super::*;

    #[test]
    fn a_place_that_waits_for_room_holds_up_no_other() {
        let mut later = LaterDates::default();
        let place = |shard| Place { shard: ShardId(shard), workload: Arc::from("w") };
        [1, 2, 3].into_iter().for_each(|shard| later.note(place(shard), 0));
        let mut turns = Vec::new();
        for _ in 0..4 {
            let (taken, from) = later.take().unwrap();
            turns.push(taken.shard.0);
            later.go_on(taken, from);
        }
        assert_eq!(turns, [1, 2, 3, 1]);
    }
}
