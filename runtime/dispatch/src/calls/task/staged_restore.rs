//! Executes the [staged restore](shardloom_objects::staged_restore) of an object (rule 45).

use std::time::{Duration, Instant};

use shardloom_host::{StateView, Write};
use shardloom_objects::erasure::has_live_data;
use shardloom_objects::feed::FeedChange;
use shardloom_objects::rewind::plan_staging;
use shardloom_objects::staged_restore::{
    QuotaCheck, RequestContext, RestoreError, RestoreMarker, handle_request, handle_timeout, next_step,
};
use shardloom_objects::timers::RESTORING;
use shardloom_protocol::call::GuestReply;
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_protocol::operation::Operation;
use shardloom_sharding::protocol::rules::AllRules;

use super::call::{AuthorizedCall, CallContext};
use super::erasure::idempotency_record_writes;
use super::gate::LogEffect;
use super::reply::{CallCompletion, empty_reply};
use super::write::{CallChanges, HistoryMode};
use crate::cluster::state::ShardWriteError;
use crate::guests;
use crate::problem::{Code, Problem};

/// The time for which one request or timer runs steps, well within its deadline. While staged rows are being
/// discarded, the object's calls wait for at most this long.
const TIME_SLICE: Duration = Duration::from_secs(1);

/// The reason why a request failed.
enum RequestFailure {
    Rejected(RestoreError),
    Write(ShardWriteError),
}

impl From<RestoreError> for RequestFailure {
    fn from(error: RestoreError) -> RequestFailure {
        RequestFailure::Rejected(error)
    }
}

impl From<ShardWriteError> for RequestFailure {
    fn from(error: ShardWriteError) -> RequestFailure {
        RequestFailure::Write(error)
    }
}

impl AuthorizedCall<'_> {
    /// Executes a client's request. The reply says whether it is complete, or must be sent again.
    pub(super) async fn restore(&self, request: &RestoreRequest) -> CallCompletion {
        if let Some(rejection) = self.reject_shard_scope() {
            return rejection;
        }
        let reply = |is_complete: bool| GuestReply { body: is_complete.to_string().into(), ..empty_reply() };
        match self.run_restore_request(request, &reply(true)).await {
            Ok((log_effect, is_complete)) => {
                self.complete(self.check_not_deleted(Ok(log_effect)), Ok(Ok(reply(is_complete))))
            }
            Err(RequestFailure::Write(error)) => self.complete(Err(error), Ok(Ok(empty_reply()))),
            Err(RequestFailure::Rejected(RestoreError::State(error))) => self.read_failure(error),
            Err(RequestFailure::Rejected(RestoreError::Invalid(reason))) => {
                self.fail(Problem::new(Code::BadRequest, reason))
            }
            Err(RequestFailure::Rejected(error @ (RestoreError::Exists | RestoreError::DatabaseChanged))) => {
                self.fail(Problem::new(Code::Conflict, error.to_string()))
            }
            Err(RequestFailure::Rejected(error)) => self.fail(Problem::new(Code::Refused, error.to_string())),
        }
    }

    async fn run_restore_request(
        &self,
        request: &RestoreRequest,
        reply: &GuestReply,
    ) -> Result<(LogEffect, bool), RequestFailure> {
        let (view, slice_end) = (&*self.handle.view, Instant::now() + TIME_SLICE);
        let Some(now) = self.services.time.now() else {
            let reason =
                "cluster time is unknown until a majority of voters report their clocks: retry shortly";
            return Err(ShardWriteError::Busy(reason.into()).into());
        };
        let state_bytes = guests::limits(&self.workload.spec.limits).state_bytes;
        let context = RequestContext { key: self.key(), now, state_bytes };
        // Count before the first part, when there is little to scan.
        self.handle.count_quota_exempt().await.map_err(RestoreError::State)?;
        self.handle.record_restore().map_err(RestoreError::State)?;
        let mode = match request.action {
            RestoreAction::Commit { mode, .. } => Some(mode),
            _ => None,
        };
        if matches!(mode, Some(CommitMode::RewindTo { .. })) {
            self.close_restore_point().await?;
        }
        if mode.is_some() {
            self.handle.recount_if_near_quota(self.workload).await;
            let mut check = QuotaCheck::new(view, context, request).map_err(RestoreError::State)?;
            while !check.advance(view)? {
                tokio::task::yield_now().await;
            }
        }
        let mut log_effect = LogEffect::Unchanged;
        loop {
            let plan = match plan_staging(view, context, request)? {
                Some(plan) => plan,
                None => handle_request(AllRules, view, context, request)?,
            };
            let commit = mode.filter(|_| plan.is_complete);
            let is_commit = commit.is_some();
            for writes in plan.batches {
                self.wait_for_commit(self.handle.state.last_write_position()).await?;
                // Only a commit changes the object, so only a commit counts as executed.
                let mut changes = CallChanges { is_internal_write: !is_commit, ..staging_changes(writes) };
                if is_commit {
                    changes.history = HistoryMode::Commit;
                }
                if let Some(mode) = commit {
                    self.check_rewind(mode).await?;
                }
                let if_absent = commit == Some(CommitMode::IfAbsent);
                if if_absent {
                    // Checked under the lock, because messages arrive outside the object's queue.
                    changes.shared = Some(Box::new(|view, _| match has_live_data(view, context.key)? {
                        true => Err(ShardWriteError::Conflict),
                        false => Ok(Vec::new()),
                    }));
                }
                match self.write(changes, reply).await {
                    Ok(LogEffect::Appended) if is_commit => log_effect = LogEffect::Appended,
                    Err(ShardWriteError::Conflict) if if_absent => return Err(RestoreError::Exists.into()),
                    result => drop(result?),
                }
            }
            if plan.is_complete || Instant::now() >= slice_end {
                return Ok((log_effect, plan.is_complete));
            }
            run_step(self).await?;
        }
    }

    /// Handles a restore's timer, which stays due while steps remain.
    pub(super) async fn handle_restore_timer(&self, now: u64) -> CallCompletion {
        let steps = async {
            let slice_end = Instant::now() + TIME_SLICE;
            let writes = handle_timeout(&*self.handle.view, self.key(), now)?;
            self.write(staging_changes(writes), &empty_reply()).await?;
            while Instant::now() < slice_end && run_step(self).await? {}
            Ok(LogEffect::Unchanged)
        };
        self.complete(steps.await, Ok(Ok(empty_reply())))
    }
}

/// Returns once the call cannot observe a switch. A call that only enqueues messages does not wait for one,
/// and fails while its object's inbox is closed.
pub(super) async fn finish_switch(cx: &CallContext<'_>) -> Result<(), ShardWriteError> {
    let (view, key) = (&*cx.handle.view, cx.key());
    match &cx.input.operation {
        // These run the steps themselves, and return in between.
        Operation::Restore(_) => {}
        Operation::Timer(command) if command.name == RESTORING => {}
        _ if cx.call.is_enqueue => check_inbox_open(view, key)?,
        _ => {
            while cx.handle.is_switching(key)? {
                run_step(cx).await?;
            }
        }
    }
    Ok(())
}

/// Fails while a switch replaces the inbox of `key`.
pub(super) fn check_inbox_open(view: &dyn StateView, key: &str) -> Result<(), ShardWriteError> {
    match RestoreMarker::read(view, key)? {
        Some(marker) if marker.closes_inbox(AllRules) => Err(ShardWriteError::Restoring),
        _ => Ok(()),
    }
}

/// Runs the next step of the object's restore. Returns whether there was one.
pub(super) async fn run_step(cx: &CallContext<'_>) -> Result<bool, ShardWriteError> {
    // Wait for the commit, so that other calls on the shard queue behind at most one step.
    cx.wait_for_commit(cx.handle.state.last_write_position()).await?;
    if Instant::now() >= cx.call.deadline {
        return Err(ShardWriteError::NotServed);
    }
    let (view, key, now) = (&*cx.handle.view, cx.key(), cx.cluster_time_ms_or_zero());
    let Some(marker) = RestoreMarker::read(view, key)? else { return Ok(false) };
    if !marker.phase().changes_shared_rows() {
        let Some(step) = next_step(view, key, now)? else { return Ok(false) };
        // Subscribers then query the object again, which succeeds only after the last step.
        let feed = step.is_last.then_some(FeedChange::Remove);
        cx.write(CallChanges { feed, ..staging_changes(step.update.writes) }, &empty_reply()).await?;
        return Ok(true);
    }
    let mut growth = 0;
    let mut changes = staging_changes(Vec::new());
    changes.shared = Some(Box::new(|shared_view, shared_rows| {
        let Some(step) = next_step(shared_view, key, now)? else { return Ok(Vec::new()) };
        growth = view.quota_exempt_growth(&idempotency_record_writes(&step.update.writes))?;
        Ok(shared_rows.track_change(shared_view, step.update)?)
    }));
    cx.write(changes, &empty_reply()).await?;
    view.add_quota_exempt_bytes(growth);
    Ok(true)
}

/// Returns changes that are logged under the lock on shared rows. The lock orders a commit with arriving
/// messages, and keeps staged rows unchanged while they are counted.
pub(super) fn staging_changes<'a>(writes: Vec<Write>) -> CallChanges<'a> {
    let mut changes = CallChanges {
        writes,
        is_internal_write: true,
        history: HistoryMode::Switch,
        ..CallChanges::default()
    };
    changes.shared = Some(Box::new(|_, _| Ok(Vec::new())));
    changes
}
