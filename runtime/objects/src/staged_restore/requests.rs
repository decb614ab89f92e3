//! Decides the effect of a client's requests on an object's restore. Every request can be repeated.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_protocol::batch::{LARGE_ROW_BYTES_MAX, ROW_BYTES_MAX};
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use super::staging_area::StagingArea;
use super::steps::into_batches;
use super::{RestoreMarker, RestorePhase, marker_removal, quota};
use crate::extract::is_valid_row;
use crate::key_layout::BUCKET_NAME_BYTES_MAX;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::parts::PART_BYTES;
use crate::rows::RowKind;
use crate::sql_pages::{self, HEAD_KEY, Head};
use crate::state::{StateError, StateView, Write};
use crate::timers::Timer;
use crate::{object, removal};

/// Maximum size of a key in an extract. The longest is that of the TTL row of a value in a bucket.
const ROW_KEY_BYTES_MAX: usize = 4 + BUCKET_NAME_BYTES_MAX + KEY_BYTES_MAX as usize;
/// Maximum total size of the staged idempotency records, which the switch holds in memory. This is twice the
/// size of [`RECORDS_MAX`](crate::replies::RECORDS_MAX) records.
const RECORD_BYTES_MAX: u64 = 16 << 20;

/// The inputs of a request other than the rows.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// The object's key.
    pub key: &'a str,
    /// The cluster time.
    pub now: u64,
    /// The workload's quota on the shard.
    pub state_bytes: u64,
}

/// The effect of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct RequestPlan {
    /// The batches to log, in order.
    pub batches: Vec<Vec<Write>>,
    /// Whether the batches complete the request. If not, it must be handled again after the
    /// [next step](super::next_step).
    pub is_complete: bool,
}

/// The reason why a request was rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("{0}")]
    Invalid(String),
    #[error(
        "this restore is no longer in progress: another restore or an erasure of the object has replaced it, \
         or it was idle for too long. Run it again if it is still needed"
    )]
    NotInProgress,
    #[error("the object already has data, and is unchanged")]
    Exists,
    #[error("the object's database has another stamp, and is unchanged")]
    DatabaseChanged,
    #[error("{0}")]
    Rewind(String),
    #[error(
        "the restored object has at least {bytes} bytes, so the workload's state on its shard would exceed the \
         state_bytes limit of {limit}. The object is unchanged: raise the limit with `shardloom deploy --limit \
         state_bytes=BYTES`, and restore it again"
    )]
    Quota { bytes: u64, limit: u64 },
    #[error(transparent)]
    State(#[from] StateError),
}

impl RequestPlan {
    fn complete(writes: Vec<Write>) -> RequestPlan {
        RequestPlan { is_complete: true, ..RequestPlan::incomplete(writes) }
    }

    fn incomplete(writes: Vec<Write>) -> RequestPlan {
        RequestPlan { batches: Vec::from_iter((!writes.is_empty()).then_some(writes)), is_complete: false }
    }
}

/// Returns the effect of a request. Before a commit, the caller must run a [`QuotaCheck`](super::QuotaCheck).
/// It must also check [`CommitMode::IfAbsent`], atomically with the commit's write. A [rewind](crate::rewind)
/// must be staged first.
pub fn handle_request(
    rules: impl Rules,
    view: &dyn StateView,
    context: RequestContext<'_>,
    request: &RestoreRequest,
) -> Result<RequestPlan, RestoreError> {
    use RestorePhase::{ClearingDatabase, ClearingInbox, Discarding, Done, Staging};

    let RequestContext { key, now, .. } = context;
    let current = RestoreMarker::read(view, key)?;
    let is_own =
        |marker: &RestoreMarker| marker.id == request.id || !rules.is_enabled(Rule::StagingHasOneWriter);
    let own = current.clone().filter(|marker| is_own(marker) && marker.phase != Discarding);
    match (&request.action, own) {
        (RestoreAction::Begin { .. }, Some(_)) => Ok(RequestPlan::complete(Vec::new())),
        (RestoreAction::Begin { ttl_ms }, None) => match current.filter(|marker| marker.phase != Done) {
            // The newer restore wins, so that the restore of a killed client can be repeated at once.
            Some(other) => Ok(RequestPlan::incomplete(end_writes(view, other, key, now)?)),
            None => {
                let marker = RestoreMarker::new(request.id, *ttl_ms);
                Ok(RequestPlan::complete(marker.write_with_timer(key, now)?))
            }
        },
        (RestoreAction::Stage { part, .. }, Some(marker)) if *part < marker.parts => {
            Ok(RequestPlan::complete(Vec::new()))
        }
        (RestoreAction::Stage { part, rows }, Some(marker)) if marker.phase == Staging => {
            check_part_count(&marker, *part)?;
            check_not_rewind(&marker)?;
            Ok(RequestPlan { batches: stage(view, context, marker, rows)?, is_complete: true })
        }
        (RestoreAction::Stage { .. }, Some(_)) => {
            Err(RestoreError::Invalid("the restore is already committed, and accepts no more parts".into()))
        }
        (RestoreAction::Commit { parts, mode }, Some(marker)) => {
            check_part_count(&marker, *parts)?;
            if marker.phase != Staging {
                return Ok(RequestPlan::complete(Vec::new()));
            }
            let phase = match *mode {
                CommitMode::RewindTo { .. } => RestorePhase::Rewinding,
                CommitMode::Replace | CommitMode::IfAbsent => ClearingInbox,
                CommitMode::Rewind { .. } => RestorePhase::ClearingValues,
                CommitMode::Database { stamp } | CommitMode::Migration { stamp } => {
                    check_database(view, key, stamp).map(|()| ClearingDatabase)?
                }
            };
            if phase != RestorePhase::Rewinding {
                check_not_rewind(&marker)?;
            }
            let marker = RestoreMarker { phase, cursor: Bytes::new(), ..marker };
            Ok(RequestPlan::complete(marker.write_with_timer(key, now)?))
        }
        (RestoreAction::Stage { .. } | RestoreAction::Commit { .. }, None) => {
            Err(RestoreError::NotInProgress)
        }
        (RestoreAction::End, _) => Ok(match current.filter(is_own) {
            Some(marker) if marker.phase == Done => RequestPlan::complete(marker_removal(key)?),
            Some(marker) => RequestPlan::incomplete(end_writes(view, marker, key, now)?),
            None => RequestPlan::complete(Vec::new()),
        }),
    }
}

/// Returns the writes for a restore's timer that has fired. The remaining steps must follow them.
pub fn handle_timeout(view: &dyn StateView, key: &str, now: u64) -> Result<Vec<Write>, StateError> {
    match RestoreMarker::read(view, key)? {
        Some(marker) if marker.phase != RestorePhase::Done => end_writes(view, marker, key, now),
        _ => marker_removal(key),
    }
}

/// Returns the writes that cancel a restore, unless it has committed or is already cancelled.
fn end_writes(
    view: &dyn StateView,
    mut marker: RestoreMarker,
    key: &str,
    now: u64,
) -> Result<Vec<Write>, StateError> {
    if marker.phase != RestorePhase::Staging {
        return Ok(Vec::new());
    }
    marker.phase = RestorePhase::Discarding;
    marker.cursor = Bytes::new();
    // The batch includes the first removals, because a full disk accepts only batches that free space.
    let removals = removal::next_step(view, &[StagingArea::new(key).contents()], &mut marker.cursor)?;
    Ok([removals.unwrap_or_default().writes, marker.write_with_timer(key, now)?].concat())
}

/// Fails unless the object's database has `stamp`, and all staged rows belong to a database.
fn check_database(view: &dyn StateView, key: &str, stamp: u128) -> Result<(), RestoreError> {
    let (area, space) = (StagingArea::new(key), sql_pages::key_space());
    let contents = area.contents();
    for range in [contents.start..area.row(&space.key(b"")), area.row(&space.end())..contents.end] {
        if !view.scan_keys(&range.start, Some(&range.end), 1, 0)?.is_empty() {
            return Err(RestoreError::Invalid("a staged row is not part of a database".into()));
        }
    }
    let head = view.get(&[object::prefix(key), space.key(HEAD_KEY)].concat())?;
    match head.map(|row| Head::decode(&row)).transpose()? {
        Some(head) if head.stamp == stamp => Ok(()),
        _ => Err(RestoreError::DatabaseChanged),
    }
}

fn check_not_rewind(marker: &RestoreMarker) -> Result<(), RestoreError> {
    if marker.cursor.is_empty() {
        return Ok(());
    }
    Err(RestoreError::Invalid("the restore is a rewind to a point: repeat its commit, or end it".into()))
}

fn check_part_count(marker: &RestoreMarker, expected: u32) -> Result<(), RestoreError> {
    if marker.parts == expected {
        return Ok(());
    }
    Err(RestoreError::Invalid(format!(
        "the restore has {} staged part(s), not {expected}: send the parts in order, starting at 0",
        marker.parts
    )))
}

/// Returns the batches that stage one part. The last one counts the part as staged.
fn stage(
    view: &dyn StateView,
    RequestContext { key, now, state_bytes }: RequestContext<'_>,
    mut marker: RestoreMarker,
    rows: &[StateRow],
) -> Result<Vec<Vec<Write>>, RestoreError> {
    let rows: BTreeMap<&Bytes, &Bytes> = rows.iter().map(|row| (&row.key, &row.value)).collect();
    for (row, value) in &rows {
        check_row(key, row, value)?;
        marker.metered_bytes += quota::restored_bytes(key, row, value.len());
        if RowKind::from_row(row) == Some(RowKind::Reply) {
            marker.record_bytes += (row.len() + value.len()) as u64;
        }
    }
    // The commit could not succeed, even if the current object were the only one on the shard.
    if marker.metered_bytes > state_bytes.max(view.bytes()) {
        return Err(RestoreError::Quota { bytes: marker.metered_bytes, limit: state_bytes });
    }
    if marker.record_bytes > RECORD_BYTES_MAX {
        let message = format!("the object's idempotency records exceed {RECORD_BYTES_MAX} bytes");
        return Err(RestoreError::Invalid(message));
    }
    marker.parts += 1;

    let area = StagingArea::new(key);
    let mut batches = into_batches(rows.into_iter().flat_map(|(row, value)| area.stage(row, value)));
    let last = batches.pop().unwrap_or_default();
    batches.push([last, marker.write_with_timer(key, now)?].concat());
    Ok(batches)
}

/// Rejects every row that the switch could not write, because a committed restore cannot be cancelled.
fn check_row(key: &str, row: &Bytes, value: &[u8]) -> Result<(), RestoreError> {
    let kind = RowKind::from_row(row);
    let value_bytes_max = match kind {
        Some(RowKind::Value | RowKind::BucketValue) => VALUE_BYTES_MAX as usize,
        // Renumbering can lengthen a record.
        Some(RowKind::Reply) => PART_BYTES,
        Some(RowKind::MessagePending | RowKind::MessageDeadLetter | RowKind::MessageMark) => {
            LARGE_ROW_BYTES_MAX
        }
        _ => ROW_BYTES_MAX,
    };
    let reason = if !is_valid_row(key, row, value) {
        format!("does not belong to {key:?}")
    } else if row.len() > ROW_KEY_BYTES_MAX {
        format!("has a key of {} bytes; the limit is {ROW_KEY_BYTES_MAX}", row.len())
    } else if value.len() > value_bytes_max {
        format!("has a value of {} bytes; the limit is {value_bytes_max}", value.len())
    } else if kind == Some(RowKind::Timer)
        && let Err(error) = Timer::decode(value)
    {
        format!("is invalid: {error}")
    } else {
        return Ok(());
    };
    let shown = row.get(..64).unwrap_or(row).escape_ascii();
    Err(RestoreError::Invalid(format!("the row \"{shown}\" {reason}")))
}
