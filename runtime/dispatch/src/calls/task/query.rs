//! Executes a query, which runs concurrently with its object's calls and gives a subscriber its cursor (rules
//! 39 and 40).

use std::sync::Arc;

use shardloom_host::{InvocationKind, StateView};
use shardloom_objects::erasure::Erasure;
use shardloom_objects::expiry::ExpiryWatermark;
use shardloom_objects::feed;
use shardloom_objects::limits::WriteLimits;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::object::ObjectState;
use shardloom_objects::queries::{QUERY_REPLY_BYTES_MAX, reply_gate, sender};
use shardloom_objects::timers::with_timer_index;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::live::{CURSOR_HEADER, EventId, ObjectName, QuerySource};
use shardloom_protocol::operation::Operation;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{NodeId, Position};
use shardloom_sharding::protocol::rules::AllRules;

use super::ShardTask;
use super::call::{AuthorizedCall, FROM_HEADER};
use super::expiry::expire_for_query;
use super::gate::LogEffect;
use super::query_lock::ObjectLock;
use super::reply::{CallCompletion, empty_reply};
use super::warm_instance::{GuestRun, to_host_request};
use super::write::WriteOrder;
use crate::calls::outcome::CallOutcome;
use crate::calls::request::CallRequest;
use crate::calls::state_handles::StateHandle;
use crate::cluster::state::{ShardWriteError, to_changes};
use crate::view::Workload;

/// The header that tells a guest that it runs a query, whatever the method.
const QUERY_HEADER: &str = "shardloom-query";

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
        cx: &AuthorizedCall<'_>,
        request: &GuestRequest,
        object: &ObjectLock,
    ) -> CallCompletion {
        let (workload, input) = (cx.workload, cx.input);
        let query = match &input.operation {
            Operation::Query(query) => query,
            _ => &QuerySource::Client,
        };
        let complete_with_error = |error| cx.complete(Err(error), Ok(Ok(empty_reply())));
        let _running = match expire_for_query(cx, object).await {
            Ok(running) => running,
            Err(error) => return complete_with_error(error),
        };
        let warm = match self.acquire_instance(cx).await {
            Ok(warm) => warm,
            Err(problem) => return cx.fail(problem),
        };
        let _read_guard = cx.lock_for_query(object).await;
        let view = match query_view(cx.handle, workload.spec.state_scope, &request.key) {
            Ok(view) => view,
            Err(error) => return complete_with_error(error),
        };
        let mut guest_request = to_host_request(request);
        let query_sender = sender(query);
        guest_request.purpose =
            if query_sender.is_some() { InvocationKind::ObjectQuery } else { InvocationKind::ClientQuery };
        guest_request.headers.extend(query_sender.map(|query_sender| (FROM_HEADER.to_owned(), query_sender)));
        guest_request.headers.push((QUERY_HEADER.to_owned(), true.to_string()));
        let invocation = self.invoke(cx, warm, guest_request, view).await;
        let Some(GuestRun { warm, mut answer, writes }) = invocation else {
            return CallCompletion::without_writes(CallOutcome::NotRun, Position(0));
        };
        let _ = cx.call.guest_finished_at.set(std::time::Instant::now());
        let validation = match &mut answer {
            Ok(Ok(reply)) => match (check_reply(input, reply, !writes.is_empty()), query) {
                (Ok(()), QuerySource::Follower { node, after, .. }) if reply.feed_topics().is_some() => {
                    cx.assign_cursor(object, *node, *after, reply).await
                }
                (validation, _) => validation,
            },
            _ => Ok(()),
        };
        let write_result = cx.check_not_deleted(validation.map(|()| LogEffect::Unchanged));
        // In shard scope the instance is not reused: it may cache rows, and would not see what calls write.
        if workload.spec.state_scope == StateScope::Object {
            self.retain_instance(workload, warm, write_result.is_ok() && writes.is_empty());
        }
        let completion = cx.complete(write_result, answer);
        CallCompletion { upto: reply_gate(AllRules, completion.upto), ..completion }
    }
}

impl AuthorizedCall<'_> {
    /// Adds the subscriber's cursor to the reply. The first subscriber creates the feed.
    async fn assign_cursor(
        &self,
        object: &ObjectLock,
        node: NodeId,
        after: Option<EventId>,
        reply: &mut GuestReply,
    ) -> Result<(), ShardWriteError> {
        let (key, view) = (self.key(), &*self.handle.view);
        let _head_guard = object.lock_feed_head().await;
        let head = match feed::head(view, key)? {
            Some(head) => head,
            None if self.handle.view.bytes_without_history() > feed_quota(&self.call.workload) => {
                return Err(ShardWriteError::Busy(
                    "too many objects on this shard have feeds: raise the workload's state_bytes".into(),
                ));
            }
            None => {
                let (head, writes) = feed::create(AllRules, view, self.feed_context())?;
                self.submit(to_changes(with_timer_index(view, writes)?), None, WriteOrder::Any).await?;
                head
            }
        };
        self.services
            .follow_up
            .subscriptions
            .subscribe(ObjectName { workload: self.call.workload.name.clone(), key: key.to_owned() }, node);
        let cursor = feed::resume_cursor(AllRules, view, key, head, after)?;
        reply.headers.retain(|(name, _)| !name.eq_ignore_ascii_case(CURSOR_HEADER));
        reply.headers.push((CURSOR_HEADER.to_owned(), cursor.to_string()));
        Ok(())
    }
}

/// Returns the state view for a query. It hides erased objects, and values that the log marks as expired.
/// Fails during the switch of a restore, because a query must not wait for it.
pub(super) fn query_view(
    handle: &StateHandle,
    scope: StateScope,
    key: &str,
) -> Result<Arc<dyn StateView>, ShardWriteError> {
    if handle.is_switching(key)? {
        return Err(ShardWriteError::Restoring);
    }
    if handle.may_have_erasures() && Erasure::new(key).is_in_progress(&*handle.view)? {
        return Ok(Arc::new(ObjectState::new(Arc::new(MemoryState::default()), key)));
    }
    let object = if scope == StateScope::Object { key } else { "" };
    let watermark = if handle.may_expire()? { ExpiryWatermark::read(&*handle.view, object)? } else { None };
    Ok(handle.view_for_key(scope, key, watermark.map(|watermark| watermark.until)))
}

/// Checks that a query wrote nothing and that its reply fits the limits.
fn check_reply(input: &CallRequest, reply: &GuestReply, has_written: bool) -> Result<(), ShardWriteError> {
    let (method, bytes) = (&input.request.method, reply.body.len());
    let message = match &input.operation {
        Operation::Call if has_written => read_only_message(method),
        _ if has_written => {
            format!(
                "{:?} tried to write, but queries are read-only: call it with POST",
                input.request.target()
            )
        }
        operation if operation.is_internal_query() && bytes > QUERY_REPLY_BYTES_MAX => {
            format!("the reply is {bytes} bytes long; the limit for this query is {QUERY_REPLY_BYTES_MAX}")
        }
        _ => return input.reserve_reply(reply),
    };
    Err(if has_written { ShardWriteError::ReadOnly(message) } else { ShardWriteError::TooLarge(message) })
}

/// Returns the error message for a method that was deployed as read-only but tried to write.
pub(super) fn read_only_message(method: &str) -> String {
    format!("{method:?} tried to write, but was deployed with --read-only {method} or declared as a query")
}
