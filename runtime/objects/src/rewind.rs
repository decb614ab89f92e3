//! Fills a [staged restore](crate::staged_restore) from the object's [history](crate::history). Only the rows
//! that have changed since the point are staged, each with its oldest image, so the cost does not depend on
//! the object's size.
//!
//! Calls can run between two requests. The caller closes the newest point before each request, so their
//! images are ahead of the cursor. The rewind commits once a step finds no further image.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_protocol::history::PastState;
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};

use crate::expiry::ttl_row;
use crate::history::{Head, HistoryError, Image, ImageCursor, check_state};
use crate::object;
use crate::staged_restore::staging_area::StagingArea;
use crate::staged_restore::{
    BATCH_BYTES_MAX, BATCH_ROWS_MAX, RequestContext, RequestPlan, RestoreError, RestoreMarker, RestorePhase,
    into_batches, restored_bytes,
};
use crate::state::{StateError, StateView, Write};

/// The state of the staging. The marker's cursor holds it until the commit.
#[derive(Serialize, Deserialize)]
struct Progress {
    state: PastState,
    cursor: ImageCursor,
    /// The size that the staged rows will have towards the quota.
    restored_bytes: u64,
    /// The size that the rows which they replace had when they were staged.
    replaced_bytes: u64,
}

/// The writes of one step.
#[derive(Default)]
struct StagedRows {
    chunks: Vec<Write>,
    /// These share a batch with the marker, so that each row is counted once.
    rows: Vec<Write>,
}

/// Returns the next step of a request that commits a rewind. Returns `None` for any other request, and once
/// all rows are staged. The request must then go to the staged restore.
pub fn plan_staging(
    view: &dyn StateView,
    context: RequestContext<'_>,
    request: &RestoreRequest,
) -> Result<Option<RequestPlan>, RestoreError> {
    let RequestContext { key, now, state_bytes } = context;
    let RestoreAction::Commit { mode: CommitMode::RewindTo { state, .. }, .. } = request.action else {
        return Ok(None);
    };
    let is_staging =
        |marker: &RestoreMarker| marker.id == request.id && marker.phase() == RestorePhase::Staging;
    let Some(mut marker) = RestoreMarker::read(view, key)?.filter(is_staging) else { return Ok(None) };
    let is_first = marker.cursor.is_empty();
    let mut progress = if is_first { Progress::new(state) } else { Progress::decode(&marker.cursor)? };
    if marker.parts > 0 || progress.state != state {
        return Err(RestoreError::Invalid("the restore has already staged other rows".into()));
    }
    // Pruning can run at any time, and only the points from the cursor on must survive it.
    let unread = PastState { point: progress.cursor.point, ..state };
    let head = check_state(view, key, unread)?;
    if !head.has_reached(unread.point) {
        return Err(HistoryError::NoPoint(state.point).into());
    }
    let before = progress.cursor.clone();
    let staged = progress.stage_next(view, context, &head);
    check_state(view, key, unread)?;
    let StagedRows { chunks, rows } = staged?;
    if is_first || progress.cursor != before {
        marker.cursor = postcard::to_vec(&progress).expect("the progress is serializable").into();
        let mut batches = if chunks.is_empty() { Vec::new() } else { into_batches(chunks) };
        batches.push([rows, marker.write_with_timer(key, now)?].concat());
        return Ok(Some(RequestPlan { batches, is_complete: false }));
    }
    let growth = progress.restored_bytes.saturating_sub(progress.replaced_bytes);
    if growth > state_bytes.saturating_sub(view.bytes()) {
        return Err(RestoreError::Quota { bytes: progress.restored_bytes, limit: state_bytes });
    }
    Ok(None)
}

/// Returns the size of the rows that a rewind which is about to commit will replace.
pub fn replaced_bytes(view: &dyn StateView, key: &str) -> Result<u64, StateError> {
    let Some(marker) = RestoreMarker::read(view, key)? else { return Ok(0) };
    Ok(Progress::decode(&marker.cursor)?.replaced_bytes)
}

impl From<HistoryError> for RestoreError {
    fn from(error: HistoryError) -> RestoreError {
        match error {
            HistoryError::State(error) => RestoreError::State(error),
            error => RestoreError::Rewind(error.to_string()),
        }
    }
}

impl Progress {
    fn new(state: PastState) -> Progress {
        Progress { state, cursor: ImageCursor::new(state.point), restored_bytes: 0, replaced_bytes: 0 }
    }

    fn decode(cursor: &[u8]) -> Result<Progress, StateError> {
        postcard::from_bytes(cursor)
            .map_err(|error| StateError::new(format!("cannot decode the progress of a rewind: {error:?}")))
    }

    fn stage_next(
        &mut self,
        view: &dyn StateView,
        RequestContext { key, now, .. }: RequestContext<'_>,
        head: &Head,
    ) -> Result<StagedRows, StateError> {
        let area = StagingArea::new(key);
        let mut staged = StagedRows::default();
        let mut seen = BTreeSet::new();
        let mut bytes = 0;
        for _ in 0..BATCH_ROWS_MAX {
            if bytes >= BATCH_BYTES_MAX {
                break;
            }
            let Some(image) = self.cursor.next(view, key, head)? else { break };
            let row = &image.row;
            if !seen.insert(row.clone()) || view.get(&area.row(row))?.is_some() {
                continue;
            }
            if let Some(live) = view.get(&object::stored_row(key, row))? {
                bytes += live.len();
                self.replaced_bytes += restored_bytes(key, row, live.len());
            }
            let Image { value, expires_at } = image.load(view, key)?;
            // The key can occur again in the row of its TTL.
            bytes += 2 * area.row(row).len();
            let Some(value) = value.filter(|_| expires_at.is_none_or(|time| time > now)) else {
                staged.rows.push(area.stage_removal(row));
                continue;
            };
            bytes += value.len();
            self.restored_bytes += restored_bytes(key, row, value.len());
            let mut writes = area.stage(row, &value);
            staged.rows.extend(writes.pop());
            staged.chunks.extend(writes);
            if let Some(time) = expires_at {
                staged.rows.extend(area.stage(&ttl_row(row), &Bytes::copy_from_slice(&time.to_be_bytes())));
            }
        }
        Ok(staged)
    }
}
