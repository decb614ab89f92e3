//! Executes a query, which runs concurrently with its object's calls and gives a subscriber its cursor (rules
//! 39 and 40).

use std::sync::Arc;

use shardloom_host::{InvocationKind, StateError, StateView};
use shardloom_objects::erasure::Erasure;
use shardloom_objects::expiry::ExpiryWatermark;
use shardloom_objects::feed;
use shardloom_objects::limits::WriteLimits;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::queries::{QUERY_REPLY_BYTES_MAX, reply_gate, sender};
use shardloom_objects::timers::with_index;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::live::{CURSOR_HEADER, EventId, FEED_HEADER, ObjectName, QuerySource};
use shardloom_sharding::ids::{NodeId, Position};
use shardloom_sharding::protocol::rules::AllRules;

use super::changes::event_nonce;
use super::expiry::expire_for_query;
use super::query_lock::ObjectLock;
use super::submit::{WriteOrder, submit};
use super::timer::FROM_HEADER;
use super::warm_instance::{GuestRun, to_host_request};
use super::{
    CallCompletion, CallInput, CallKind, CallOutcome, LogEffect, QueuedCall, ShardTask, StateHandle,
    StateScope,
};
use crate::access::AuthorizedRun;
use crate::cluster::state::{ShardWriteError, to_changes};
use crate::view::Workload;

/// How far a workload may exceed its quota on a shard before new feeds are rejected. Anyone who may query can
/// create a feed.
const FEEDS_BYTES_MAX: u64 = 256 << 20;

fn feed_quota(workload: &Workload) -> u64 {
    WriteLimits::from_workload(&workload.spec.limits).state_bytes.saturating_add(FEEDS_BYTES_MAX)
}

impl ShardTask {
    /// Runs a query in the guest.
    pub(super) async fn run_query(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        (input, request): (&CallInput, &GuestRequest),
        object: &ObjectLock,
    ) -> CallCompletion {
        let at = (call.permit.epoch(), workload.version);
        let query = match &input.kind {
            CallKind::Query(query) => query,
            _ => &QuerySource::Client,
        };
        let failed = |task: &Self, error| {
            task.complete(workload, Err(error), Ok(Ok(super::timer::empty_reply())), at, handle.state.last())
        };
        if let Err(error) = expire_for_query(&self.context, (call, workload, handle), input, object).await {
            return failed(self, error);
        }
        let warm = match self.acquire_instance(workload, handle).await {
            Ok(warm) => warm,
            Err(problem) => {
                return CallCompletion::without_writes(
                    CallOutcome::Failed(problem.with_epoch(at.0)),
                    handle.state.last(),
                );
            }
        };
        let _read_guard = object.read().await;
        let view = match query_view(handle, workload.spec.state_scope, &request.key) {
            Ok(view) => view,
            Err(error) => return failed(self, error.into()),
        };
        let mut guest_request = to_host_request(request);
        let from = sender(query);
        guest_request.purpose =
            if from.is_some() { InvocationKind::ObjectQuery } else { InvocationKind::ClientQuery };
        guest_request.headers.extend(from.map(|from| (FROM_HEADER.to_owned(), from)));
        let ran = self.invoke((call, workload, handle), warm, guest_request, view).await;
        let Some(GuestRun { warm, mut answer, writes }) = ran else {
            return CallCompletion::without_writes(CallOutcome::NotRun, Position(0));
        };
        let _ = call.guest_finished_at.set(std::time::Instant::now());
        let checked = match &mut answer {
            Ok(Ok(reply)) => match (check_reply(input, reply, !writes.is_empty()), query) {
                (Ok(()), QuerySource::Follower { node, after, .. })
                    if reply.header(FEED_HEADER).is_some() =>
                {
                    self.assign_cursor((call, handle, object), (*node, *after), reply).await
                }
                (checked, _) => checked,
            },
            _ => Ok(()),
        };
        let written = self.check_not_deleted(call, checked.map(|()| LogEffect::Unchanged));
        // In shard scope the instance is not reused: it may cache rows, and would not see what calls write.
        if workload.spec.state_scope == StateScope::Object {
            self.retain_instance(workload, warm, written.is_ok() && writes.is_empty());
        }
        self.complete(workload, written, answer, at, reply_gate(AllRules, handle.state.last()))
    }

    /// Adds the subscriber's cursor to the reply. The first subscriber creates the feed.
    async fn assign_cursor(
        &mut self,
        (call, handle, object): (&QueuedCall, &StateHandle, &ObjectLock),
        (node, after): (NodeId, Option<EventId>),
        reply: &mut GuestReply,
    ) -> Result<(), ShardWriteError> {
        let (key, view) = (call.key(), &*handle.view);
        let _head_guard = object.lock_feed_head().await;
        let head = match feed::head(view, key)? {
            Some(head) => head,
            None if handle.state.bytes(&handle.namespace) > feed_quota(&call.workload) => {
                return Err(ShardWriteError::Busy(
                    "too many objects on this shard have feeds: raise the workload's state_bytes".into(),
                ));
            }
            None => {
                let (head, writes) =
                    feed::create(AllRules, key, event_nonce(), self.context.time.now().unwrap_or(0))?;
                submit(
                    (&self.context, call, handle),
                    to_changes(with_index(view, writes)?),
                    None,
                    WriteOrder::Any,
                )
                .await?;
                head
            }
        };
        self.context
            .subscriptions
            .subscribe(ObjectName { workload: call.workload.name.clone(), key: key.to_owned() }, node);
        let cursor = feed::resume_cursor(AllRules, view, (key, head), after)?;
        reply.headers.retain(|(name, _)| !name.eq_ignore_ascii_case(CURSOR_HEADER));
        reply.headers.push((CURSOR_HEADER.to_owned(), cursor.to_string()));
        Ok(())
    }
}

/// Returns the state view for a query. It hides erased objects, and values that the log marks as expired.
fn query_view(handle: &StateHandle, scope: StateScope, key: &str) -> Result<Arc<dyn StateView>, StateError> {
    if handle.may_have_erasures() && Erasure::new(key).is_in_progress(&*handle.view)? {
        return Ok(Arc::new(MemoryState::default()));
    }
    let object = if scope == StateScope::Object { key } else { "" };
    let gone = if handle.may_expire()? { ExpiryWatermark::read(&*handle.view, object)? } else { None };
    Ok(handle.view_for_key(scope, key, gone.map(|gone| gone.until)))
}

/// Checks that a query wrote nothing and that its reply fits the limits.
fn check_reply(input: &CallInput, reply: &GuestReply, has_written: bool) -> Result<(), ShardWriteError> {
    let (method, bytes) = (&input.request.method, reply.body.len());
    let message = match &input.kind {
        CallKind::Call if has_written => read_only_message(method),
        _ if has_written => {
            format!(
                "{:?} tried to write, but queries are read-only: call it with POST",
                input.request.target()
            )
        }
        kind if kind.is_internal_query() && bytes > QUERY_REPLY_BYTES_MAX => {
            format!("the reply is {bytes} bytes long; the limit for this query is {QUERY_REPLY_BYTES_MAX}")
        }
        _ => return input.reserve_reply(reply),
    };
    Err(ShardWriteError::TooLarge(message))
}

/// Returns the error message for a method that was deployed as read-only but tried to write.
pub(super) fn read_only_message(method: &str) -> String {
    format!("{method:?} tried to write, but was deployed with --read-only {method}")
}
