//! Records an object's [history](shardloom_objects::history) with its writes, and reads it for operators.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use shardloom_api::calendar::format_utc;
use shardloom_control::level::STORED_TRACES;
use shardloom_objects::history::{
    self, Coverage, HISTORY_BYTES_DEFAULT, HistoryError, OBJECT_SHARE_DIVISOR, RecordContext, is_recorded,
};
use shardloom_objects::parts::total_bytes;
use shardloom_objects::staged_restore::{RestoreError, patch};
use shardloom_objects::{StateError, StateView, Write, object_size, rewind};
use shardloom_protocol::call::{Executed, GuestReply};
use shardloom_protocol::history::{Moment, PastPage, PastRequest, PastState, PointCause, RestorePoints};
use shardloom_protocol::objects::{CommitMode, RestoreAction};
use shardloom_protocol::operation::Operation;

use super::call::CallContext;
use super::gate::LogEffect;
use super::reply::{CallCompletion, empty_reply};
use super::write::{CallChanges, HistoryMode};
use crate::calls::history_writes::random_id;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};

/// The header of an edit's reply that has the number of the point before the edit.
pub const RESTORE_POINT_HEADER: &str = "shardloom-restore-point";
/// The most bytes of a call and its images that share a batch. Otherwise the images are logged first, so that
/// the call has the same limits as without history.
const SHARED_BATCH_BYTES_MAX: usize = 128 << 10;

impl CallContext<'_> {
    /// Writes a call's changes, together with their images if the shard records history.
    pub(super) async fn write(
        &self,
        mut changes: CallChanges<'_>,
        reply: &GuestReply,
    ) -> Result<LogEffect, ShardWriteError> {
        if let Some(trace) = self.trace()
            && self.services.cluster.view().format_level >= STORED_TRACES
        {
            trace.attach(&mut changes.writes);
        }
        if patch::is_needed(self.key(), &changes.writes) {
            Box::pin(self.stage_patch(&mut changes)).await?;
        }
        let changes_object = changes.writes.iter().any(|write| is_recorded(&write.key));
        let mut _setting = None;
        let mut is_recording = false;
        if changes_object && changes.history != HistoryMode::Skip || changes.history == HistoryMode::Commit {
            if self.workload.spec.history_seconds.is_some() && self.handle.coverage()?.is_none() {
                Box::pin(self.sync_coverage()).await;
            }
            _setting = Some(self.handle.history.hold_setting().await);
            is_recording = self.handle.coverage()?.is_some();
        }
        if is_recording {
            Box::pin(self.write_recorded(changes, reply)).await
        } else {
            self.write_rows(changes, reply).await
        }
    }

    async fn sync_coverage(&self) {
        let clock = || self.services.time.now_or_local();
        // After an error, recording starts later.
        let _ = self.handle.sync_coverage(&self.services.cluster, &self.workload.name, clock).await;
    }

    async fn write_recorded(
        &self,
        mut changes: CallChanges<'_>,
        reply: &GuestReply,
    ) -> Result<LogEffect, ShardWriteError> {
        let handle = self.handle;
        let _lock = handle.history.lock(self.key()).await;
        let shard_bytes = handle.view.history_bytes().await?;
        let cause =
            if changes.has_migrated { PointCause::Migration } else { point_cause(&self.input.operation) };
        let context = RecordContext {
            key: self.key(),
            coverage: handle.coverage()?.ok_or(ShardWriteError::Conflict)?,
            now: self.services.time.now_or_local(),
            version: self.workload.version,
            cause: (changes.history != HistoryMode::Switch).then_some(cause),
            bytes_max: self.history_bytes_max(),
            shard_bytes: shard_bytes.load(Ordering::Relaxed),
            // Cheaper than a system call on every write.
            new_id: RandomState::new().hash_one(self.call.id),
        };
        // A loss shrinks the head, so it could make a full disk accept a write that it should reject.
        let recording = if handle.state.is_disk_full() && frees_space(&*handle.view, &changes.writes)? {
            None
        } else {
            history::record(&*handle.view, context, &changes.writes)?
        };
        let has_dropped = recording.as_ref().is_none_or(|recording| recording.has_dropped);
        let point = recording.as_ref().map(|recording| recording.point);
        let batches = match recording {
            Some(recording) => recording.batches,
            None => vec![history::record_loss(&*handle.view, context)?],
        };
        let mut growth = 0;
        let count = batches.len();
        for batch in batches {
            // A loss must take effect only if the write does.
            if point.is_none()
                || count == 1
                    && total_bytes(&batch.writes) + total_bytes(&changes.writes) <= SHARED_BATCH_BYTES_MAX
            {
                growth = batch.growth;
                changes.writes.extend(batch.writes);
            } else {
                handle.write_history(batch).await?;
                self.wait_for_commit(handle.state.last_write_position()).await?;
            }
        }
        let undo_point = point.filter(|_| context.cause.is_some() && self.input.operation.is_edit());
        // If this reply is lost, the retry gets the stored one.
        let mut stored_reply = Cow::Borrowed(reply);
        if let Some(point) = undo_point {
            stored_reply.to_mut().headers.push((RESTORE_POINT_HEADER.to_owned(), point.to_string()));
        }
        let log_effect = self.write_rows(changes, &stored_reply).await?;
        shard_bytes.fetch_add(growth.cast_unsigned(), Ordering::Relaxed);
        if has_dropped {
            handle.history.note_loss();
        }
        if let Some(point) = undo_point {
            let _ = self.call.restore_point.set(point);
        }
        Ok(log_effect)
    }

    fn history_bytes_max(&self) -> u64 {
        self.workload.spec.limits.history_bytes.unwrap_or(HISTORY_BYTES_DEFAULT)
    }

    /// Fails if a commit is a rewind whose history is gone, or that could not be undone.
    pub(super) async fn check_rewind(&self, mode: CommitMode) -> Result<(), RestoreError> {
        let (view, key) = (&*self.handle.view, self.key());
        let (bytes, force) = match mode {
            CommitMode::Rewind { history, force } => {
                history::check_state(view, key, PastState { history, point: u64::MAX })?;
                (object_size::measure(view, key)?, force)
            }
            CommitMode::RewindTo { force, .. } => (rewind::replaced_bytes(view, key)?, force),
            _ => return Ok(()),
        };
        let limit = self.history_bytes_max();
        let free_bytes = limit.saturating_sub(view.history_bytes().await?.load(Ordering::Relaxed));
        if force || bytes <= free_bytes.min(limit / OBJECT_SHARE_DIVISOR) {
            return Ok(());
        }
        Err(RestoreError::Rewind(format!(
            "the rewind could not be undone, because the {bytes} bytes that it replaces do not fit in the object's \
             history. The object is unchanged: raise history_bytes ({limit}), or pass --force"
        )))
    }

    /// Makes the object's next write start a point, unless a switch needs the newest one.
    pub(super) async fn close_restore_point(&self) -> Result<(), ShardWriteError> {
        let _lock = self.handle.history.lock(self.key()).await;
        if self.handle.is_switching(self.key())? {
            return Ok(());
        }
        self.handle.write_history(history::close_point(&*self.handle.view, self.key())?).await
    }

    pub(super) async fn list_restore_points(&self) -> CallCompletion {
        self.sync_coverage().await;
        let _lock = self.handle.history.lock(self.key()).await;
        let list = |coverage: Option<Coverage>| match coverage {
            Some(coverage) => {
                history::list(&*self.handle.view, self.key(), &coverage, self.services.time.now_or_local())
            }
            None => Ok(RestorePoints::default()),
        };
        match self.handle.coverage().and_then(list) {
            Ok(points) => self.complete_with_value(&points),
            Err(error) => self.read_failure(error),
        }
    }

    pub(super) async fn read_past(&self, request: &PastRequest) -> CallCompletion {
        let (state, unix_ms, start) = match request {
            PastRequest::Next(state, start) => (*state, None, start.clone()),
            PastRequest::First(moment) => match self.select_past(*moment).await {
                Ok(Ok((state, unix_ms))) => (state, Some(unix_ms), Bytes::new()),
                Ok(Err(reason)) => {
                    return self.fail(Problem::new(Code::NotFound, reason).executed(Executed::No));
                }
                Err(error) => return self.complete(Err(error), Ok(Ok(empty_reply()))),
            },
        };
        let view = Arc::clone(&self.handle.view);
        let key = self.key().to_owned();
        let now = self.services.time.now_or_local();
        match tokio::task::spawn_blocking(move || history::read_page(&*view, &key, state, &start, now)).await
        {
            Ok(Ok(page)) => self.complete_with_value(&PastPage { unix_ms, ..page }),
            Ok(Err(HistoryError::State(error))) => self.read_failure(error),
            Ok(Err(error)) => {
                self.fail(Problem::new(Code::NotFound, error.to_string()).executed(Executed::No))
            }
            Err(error) => self.read_failure(StateError::new(error.to_string())),
        }
    }

    /// Returns a state and its time. The inner error is a message for the operator.
    async fn select_past(&self, moment: Moment) -> Result<Result<(PastState, u64), String>, ShardWriteError> {
        self.sync_coverage().await;
        let (view, key) = (&*self.handle.view, self.key());
        let _lock = self.handle.history.lock(key).await;
        if self.handle.is_switching(key)? {
            return Err(ShardWriteError::Restoring);
        }
        let Some(coverage) = self.handle.coverage()? else {
            return Ok(Err(format!(
                "{} records no history: pass --backup. To record it from now on, deploy with --history 24h",
                self.workload.name
            )));
        };
        let now = self.services.time.now_or_local();
        match history::select(view, key, &coverage, moment, now, random_id()?) {
            Ok(selection) => {
                self.handle.write_history(selection.batch).await?;
                Ok(Ok((selection.state, selection.unix_ms)))
            }
            Err(HistoryError::State(error)) => Err(error.into()),
            Err(error @ (HistoryError::TooOld | HistoryError::OldVersion(_) | HistoryError::NoPoint(_))) => {
                let since = history::list(view, key, &coverage, now)?.since_unix_ms.unwrap_or(now);
                Ok(Err(format!(
                    "{error}; the oldest available time is {}. See `shardloom history`, or pass --backup",
                    format_utc(since)
                )))
            }
            Err(error) => Ok(Err(error.to_string())),
        }
    }
}

fn point_cause(operation: &Operation) -> PointCause {
    match operation {
        Operation::Restore(request) => match request.action {
            RestoreAction::Commit { mode: CommitMode::Migration { .. }, .. } => PointCause::Migration,
            _ => PointCause::Restore,
        },
        Operation::Replace(_) => PointCause::Restore,
        // No other command changes an object.
        Operation::Command(_) => PointCause::Migration,
        operation if operation.obeys_fence() => PointCause::Handler,
        _ => PointCause::Operator,
    }
}

/// Whether the writes shrink the state, or store no value and no timer.
fn frees_space(view: &dyn StateView, writes: &[Write]) -> Result<bool, StateError> {
    let mut growth = 0;
    for Write { key, value } in writes {
        let size = |value: Option<&Bytes>| value.map_or(0, |value| (key.len() + value.len()) as i64);
        growth += size(value.as_ref()) - size(view.get(key)?.as_ref());
    }
    Ok(growth < 0 || writes.iter().all(|write| write.value.is_none() || !is_recorded(&write.key)))
}
