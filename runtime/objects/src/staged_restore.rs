//! Replaces an object with an [extract](crate::extract) of any size (rule 45).
//!
//! 1. A client uploads the extract in parts, which [`handle_request`] stores in the object's *staging area*.
//!    The object keeps serving its old state.
//! 2. One batch commits the restore by changing the [`RestoreMarker`], so the log decides the outcome.
//! 3. The *switch* removes the old rows and moves the staged ones into place, in bounded [steps](next_step).
//!    All steps run before the object's next call, and readers are rejected until then.
//!
//! An internal timer ([`RESTORING`]) exists as long as the marker does. It runs the switch if no call comes,
//! and discards the staging area if the client disappears. `staging_area` defines the rows.

pub mod patch;
mod quota;
mod requests;
pub(crate) mod staging_area;
mod steps;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::protocol::rules::{AllRules, Rule, Rules};

pub use self::quota::QuotaCheck;
pub(crate) use self::quota::restored_bytes;
pub use self::requests::{RequestContext, RequestPlan, RestoreError, handle_request, handle_timeout};
use self::staging_area::StagingArea;
pub(crate) use self::steps::{BATCH_BYTES_MAX, BATCH_ROWS_MAX, into_batches};
pub use self::steps::{RestoreStep, next_step};
use crate::rows::{STAGED, STAGED_END};
use crate::state::{StateError, StateView, Write};
use crate::timers::{RESTORING, Timer, TimerName};

/// The phase of a restore. The variants from `ClearingInbox` to `InstallingValues` are the switch, in order.
/// If only the database is replaced, the switch is `ClearingDatabase` and `InstallingDatabase`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    /// The client is uploading parts.
    Staging,
    /// The restore will never commit, and its staged rows are being removed.
    Discarding,
    /// The old messages are being removed.
    ClearingInbox,
    /// The idempotency records are being rolled back.
    RestoringRecords,
    /// The staged messages are being moved into the inbox.
    InstallingInbox,
    /// The old values and timers are being removed.
    ClearingValues,
    /// The staged values and timers are being moved into place.
    InstallingValues,
    /// The object is restored. The marker remains so that a repeated commit succeeds.
    Done,
    /// The pages of the old database are being removed.
    ClearingDatabase,
    /// The staged pages are being moved into place.
    InstallingDatabase,
    /// The pages of a call's [`patch`] are being applied.
    PatchingDatabase,
    /// The rows of a [rewind](crate::rewind) are replacing those of the same keys. Requires level 12.
    Rewinding,
}

impl RestorePhase {
    /// Whether the steps of this phase change the rows that objects share.
    pub fn changes_shared_rows(self) -> bool {
        matches!(self, Self::ClearingInbox | Self::RestoringRecords | Self::InstallingInbox)
    }

    /// Whether the phase is part of the switch.
    pub fn is_switch(self) -> bool {
        !matches!(self, Self::Staging | Self::Discarding | Self::Done)
    }
}

/// The state of an object's restore. An object has at most one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreMarker {
    /// The ID that the client chose.
    pub(crate) id: u64,
    phase: RestorePhase,
    /// The lifetime of the marker and the staged rows after the client's last request.
    ttl_ms: u32,
    /// The number of parts that are completely staged.
    pub(crate) parts: u32,
    /// The size that the staged rows will have towards the quota.
    metered_bytes: u64,
    /// The size of the staged idempotency records.
    record_bytes: u64,
    /// The row at which the phase's next step starts. While staging, only a rewind sets it.
    pub(crate) cursor: Bytes,
}

impl RestoreMarker {
    fn new(id: u64, ttl_ms: u32) -> RestoreMarker {
        RestoreMarker {
            id,
            phase: RestorePhase::Staging,
            ttl_ms,
            parts: 0,
            metered_bytes: 0,
            record_bytes: 0,
            cursor: Bytes::new(),
        }
    }

    pub fn read(view: &dyn StateView, key: &str) -> Result<Option<RestoreMarker>, StateError> {
        view.get(&marker_row(key))?.map(|value| RestoreMarker::decode(&value)).transpose()
    }

    pub fn decode(value: &[u8]) -> Result<RestoreMarker, StateError> {
        postcard::from_bytes(value)
            .map_err(|error| StateError::new(format!("cannot decode a restore marker: {error:?}")))
    }

    pub fn phase(&self) -> RestorePhase {
        self.phase
    }

    /// Whether the object's rows are incomplete, so that nothing may read them.
    pub fn hides_object(&self, rules: impl Rules) -> bool {
        self.phase.is_switch() && rules.is_enabled(Rule::SwitchHidesObject)
    }

    /// Whether no message may be added to the object's inbox.
    pub fn closes_inbox(&self, rules: impl Rules) -> bool {
        self.phase.changes_shared_rows() && rules.is_enabled(Rule::SwitchClosesInbox)
    }

    fn write(&self, key: &str) -> Result<Write, StateError> {
        let value = postcard::to_vec(self)
            .map_err(|error| StateError::new(format!("cannot encode a restore marker: {error}")))?;
        Ok(Write { key: marker_row(key), value: Some(value.into()) })
    }

    /// Returns the writes of the marker and its timer, which is due at once if there are steps to run.
    pub(crate) fn write_with_timer(&self, key: &str, now: u64) -> Result<Vec<Write>, StateError> {
        let due = match self.phase {
            RestorePhase::Staging | RestorePhase::Done => now.saturating_add(self.ttl_ms.into()),
            _ => now,
        };
        Ok(vec![self.write(key)?, timer_name(key).write(Some(&Timer::internal(due)))?])
    }
}

/// Returns the key of the row that holds an object's [`RestoreMarker`].
pub fn marker_row(key: &str) -> Bytes {
    StagingArea::new(key).marker_row()
}

/// Whether a row is a marker or a staged row. These rows count towards no state limit.
pub fn is_staging_row(row: &[u8]) -> bool {
    row.starts_with(&STAGED)
}

/// Whether any object in the state has a marker.
pub fn is_any_marked(view: &dyn StateView) -> Result<bool, StateError> {
    Ok(!view.scan_keys(&STAGED, Some(&STAGED_END), 1, 0)?.is_empty())
}

/// Whether an object is in the middle of its switch.
pub fn is_switching(view: &dyn StateView, key: &str) -> Result<bool, StateError> {
    Ok(RestoreMarker::read(view, key)?.is_some_and(|marker| marker.hides_object(AllRules)))
}

/// Returns the index row of a restore's timer that is due, if there is one, without reading other timers.
pub fn find_due_timer(view: &dyn StateView, now: u64) -> Result<Option<Bytes>, StateError> {
    let mut start = Bytes::from_static(&STAGED);
    while let Some((row, _)) = view.scan_keys(&start, Some(&STAGED_END), 1, 0)?.pop() {
        let key = staging_area::object_of(&row).ok_or_else(|| StateError::new("a staged row is corrupt"))?;
        let due = timer_name(key).read(view)?.and_then(|timer| timer.schedule.due);
        if let Some(due) = due.filter(|due| *due <= now) {
            return Ok(Some(timer_name(key).due_row(due)));
        }
        start = StagingArea::new(key).range().end;
    }
    Ok(None)
}

/// Returns the writes that remove an object's marker and its timer.
pub(crate) fn marker_removal(key: &str) -> Result<Vec<Write>, StateError> {
    Ok(vec![Write { key: marker_row(key), value: None }, timer_name(key).write(None)?])
}

fn timer_name(key: &str) -> TimerName<'_> {
    TimerName { key, name: RESTORING }
}
