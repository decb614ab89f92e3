//! Turns a call's writes into a log batch, adding the rows that are derived from them.

use shardloom_host::{StateError, StateView, Write};
use shardloom_objects::expiry::parse_ttl_row;
use shardloom_objects::expiry_index::with_expiry;
use shardloom_objects::timers::with_index;
use shardloom_objects::{erasure, feed};
use shardloom_protocol::live::ObjectName;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::rules::AllRules;

use super::message_targets::target_shards;
use super::submit::{WriteOrder, exclude_queries, submit};
use super::{GuestReply, IdempotentCall, LogEffect, QueuedCall, StateHandle, TaskContext};
use crate::calls::follow_up::subscriptions::CommitBarrier;
use crate::calls::outcome::encode_for_log;
use crate::calls::shared_rows::{SharedRows, UNDELIVERED_MAX};
use crate::cluster::state::{ShardWriteError, to_changes};
use crate::guests;

/// The changes of one call.
#[derive(Default)]
pub(super) struct CallChanges<'a> {
    /// The writes of the guest or of an operator.
    pub(super) writes: Vec<Write>,
    /// The idempotency key under which the reply is stored.
    pub(super) idempotent: Option<IdempotentCall>,
    /// Additional changes to the rows that objects share.
    pub(super) shared: Option<SharedChange<'a>>,
    /// Whether the call itself is stored in the state. Such a call may always send messages. Otherwise two
    /// shards with full outboxes for each other would deadlock.
    pub(super) is_stored: bool,
    /// Whether the changes are separate from the call, so that the log does not mark the call as executed.
    pub(super) is_auxiliary: bool,
}

/// Computes writes from the workload's rows on the shard, while holding the shared rows lock.
pub(super) type SharedChange<'a> =
    Box<dyn FnOnce(&dyn StateView, &mut SharedRows) -> Result<Vec<Write>, ShardWriteError> + Send + 'a>;

/// Writes a call's changes and its reply. Every value must fit into a single row.
pub(super) async fn write_unchunked(
    (context, call, handle): (&TaskContext, &QueuedCall, &StateHandle),
    changes: CallChanges<'_>,
    reply: (u64, &GuestReply),
) -> Result<LogEffect, ShardWriteError> {
    let receivers = target_shards(context, &changes.writes).await?;
    let erases = erasure::requested_key(&changes.writes).is_some();
    // The handling of events depends on the feed head, which a query may write (rule 40).
    let publishes = erases || changes.writes.iter().any(feed::is_staged);
    // Lock this before the shared rows, so that no other object waits for this object's queries.
    let needs_lock = !call.is_enqueue && (publishes || context.object_locks.has_queries());
    let _write_guard = if needs_lock { Some(exclude_queries(context, call, handle).await) } else { None };
    let order = if needs_lock || call.is_enqueue { WriteOrder::Any } else { WriteOrder::BetweenQueries };
    if changes.idempotent.is_none() && changes.shared.is_none() && receivers.is_empty() && !publishes {
        let writes = with_index_rows(handle, changes.writes)?;
        let stored_reply = (!changes.is_auxiliary).then(|| encode_for_log(reply.1));
        return submit((context, call, handle), to_changes(writes), stored_reply, order).await;
    }
    let mut shared = handle.lock_shared_rows().await;
    let written =
        write_shared((context, call, handle), (changes, order), receivers, reply, &mut shared).await;
    if written.is_err() {
        shared.invalidate_counts();
    }
    written
}

/// Writes a call's changes while holding the shared rows lock.
async fn write_shared(
    (context, call, handle): (&TaskContext, &QueuedCall, &StateHandle),
    (changes, order): (CallChanges<'_>, WriteOrder),
    receivers: Vec<ShardId>,
    (version, reply): (u64, &GuestReply),
    shared: &mut SharedRows,
) -> Result<LogEffect, ShardWriteError> {
    let CallChanges { mut writes, idempotent, shared: change, is_stored, .. } = changes;
    let mut staged = writes.extract_if(.., |write| feed::is_staged(write)).last();
    if !receivers.is_empty() {
        let undelivered = shared.undelivered(&*handle.view)?;
        if !is_stored && *undelivered >= UNDELIVERED_MAX {
            let message = format!("{undelivered} messages from {} are awaiting delivery", call.workload.name);
            return Err(ShardWriteError::Busy(message));
        }
        *undelivered += receivers.len();
    }
    let mut writes = handle.message_naming(&context.cluster.view()).assign_names(AllRules, writes, receivers);
    if let Some(change) = change {
        writes.extend(change(&*handle.view, shared)?);
    }
    if let Some(key) = erasure::requested_key(&writes) {
        handle.record_erasure()?;
        let marker_rows = erasure::start_writes(&*handle.view, key, context.time.now().unwrap_or(0))?;
        writes.extend(marker_rows);
        staged = Some(feed::staged_removal());
    }
    let stored = staged
        .map(|staged| feed::resolve_staged(AllRules, &*handle.view, (call.key(), staged), event_nonce()));
    let (rows, notification) = stored.transpose()?.unwrap_or_default();
    writes.extend(rows);
    let mut changes = with_index_rows(handle, writes)?;
    let (served, mut growth) = (shared.aged_until.elapsed(), 0);
    if let Some(idempotency) = &idempotent {
        let state_bytes_max = guests::limits(&call.workload.spec.limits).state_bytes;
        let stored = idempotency.record_reply(&*handle.view, state_bytes_max, (version, reply), served)?;
        growth = handle.view.unmetered_growth(&stored)?;
        changes.extend(stored);
    }
    if changes.is_empty() {
        return Ok(LogEffect::Unchanged);
    }
    submit((context, call, handle), to_changes(changes), Some(encode_for_log(reply)), order).await?;
    if idempotent.is_some() {
        shared.aged_until += served;
        handle.view.add_unmetered(growth);
    }
    if let Some(notification) = notification {
        let object = ObjectName { workload: call.workload.name.clone(), key: call.key().to_owned() };
        let upto = feed::event_gate(AllRules, handle.state.last());
        let commit =
            CommitBarrier { at: (handle.shard, handle.epoch), upto, committed: handle.state.committed() };
        context.subscriptions.notify(object, notification, commit);
    }
    Ok(LogEffect::Appended)
}

/// Returns the random part of an event ID.
pub(super) fn event_nonce() -> u32 {
    rand::random()
}

/// Adds the index rows for timers and expiring values to a call's writes.
fn with_index_rows(handle: &StateHandle, writes: Vec<Write>) -> Result<Vec<Write>, StateError> {
    if writes.iter().any(|write| parse_ttl_row(&write.key).is_some()) {
        handle.record_expiry()?;
    }
    let writes = if handle.may_expire()? { with_expiry(&*handle.view, writes)? } else { writes };
    with_index(&*handle.view, writes)
}
