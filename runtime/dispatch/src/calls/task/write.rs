//! Writes a call's changes: adds the rows that are derived from them, and appends the batch to the shard's
//! log. [`large_values`](super::large_values) splits values that do not fit into one batch.

use bytes::Bytes;
use shardloom_host::{StateError, StateView, Write};
use shardloom_objects::expiry::parse_ttl_row;
use shardloom_objects::expiry_index::with_expiry;
use shardloom_objects::feed::{FeedChange, FeedUpdate};
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::{SentMessage, decode};
use shardloom_objects::outbox::{parked_row, staged_message};
use shardloom_objects::parts::{UNSPLIT_BYTES_MAX, fit, is_value};
use shardloom_objects::replies::IdempotentCall;
use shardloom_objects::timers::with_timer_index;
use shardloom_objects::{erasure, feed};
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::call::GuestReply;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_sharding::protocol::rules::AllRules;
use tokio::time::timeout_at;

use super::TaskContext;
use super::call::CallContext;
use super::gate::LogEffect;
use super::query_lock::ExclusiveGuard;
use crate::calls::lookup::shard_of;
use crate::calls::outcome::encode_for_log;
use crate::calls::shared_rows::{SharedRows, UNDELIVERED_MAX};
use crate::calls::state_handles::StateHandle;
use crate::cluster::state::{ShardWriteError, check_large_rows, to_changes};
use crate::guests;
use crate::view::View;

/// The changes of one call.
#[derive(Default)]
pub(super) struct CallChanges<'a> {
    /// The writes of the guest or of an operator.
    pub(super) writes: Vec<Write>,
    /// The change to the object's feed, unless `writes` has the staged row.
    pub(super) feed: Option<FeedChange>,
    /// The idempotency key under which the reply is stored.
    pub(super) idempotent: Option<IdempotentCall>,
    /// Additional changes to the rows that objects share.
    pub(super) shared: Option<SharedRowsChange<'a>>,
    /// Whether the call itself is stored in the state. Such a call may always send messages. Otherwise two
    /// shards with full outboxes for each other would deadlock.
    pub(super) is_stored: bool,
    /// Whether the changes are separate from the call, so that the log does not mark the call as executed.
    pub(super) is_internal_write: bool,
    pub(super) history: HistoryMode,
    /// Whether an operator's changes include migrations, which history attributes to the deployed version.
    pub(super) has_migrated: bool,
}

/// The treatment of changes by a shard that records history.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HistoryMode {
    #[default]
    Record,
    /// The commit of a staged restore or a patch, which starts a point before any row changes.
    Commit,
    /// A step of a switch, which continues the newest point.
    Switch,
    /// Expiry and erasure, whose data must never return.
    Skip,
}

/// Computes writes from the workload's rows on the shard, while holding the shared rows lock.
pub(super) type SharedRowsChange<'a> =
    Box<dyn FnOnce(&dyn StateView, &mut SharedRows) -> Result<Vec<Write>, ShardWriteError> + Send + 'a>;

/// The ordering constraint for logging a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOrder {
    /// Only while no query of its object is running (rule 39).
    BetweenQueries,
    /// At any time, because no query reads its rows or the writer already holds the lock.
    Any,
}

impl CallContext<'_> {
    /// Writes a call's changes and its reply, once [`CallContext::write`] has recorded their history.
    pub(super) async fn write_rows(
        &self,
        changes: CallChanges<'_>,
        reply: &GuestReply,
    ) -> Result<LogEffect, ShardWriteError> {
        let changes_values = changes.writes.iter().any(|write| is_value(&write.key));
        let size = self.handle.view.size_after(self.key(), &changes.writes)?;
        let log_effect = self.write_values(changes, reply).await?;
        if changes_values {
            self.handle.view.update_size(self.key(), size);
        }
        Ok(log_effect)
    }

    async fn write_values(
        &self,
        mut changes: CallChanges<'_>,
        reply: &GuestReply,
    ) -> Result<LogEffect, ShardWriteError> {
        changes.feed = feed::take_staged(&mut changes.writes).or(changes.feed);
        if fit(&changes.writes, UNSPLIT_BYTES_MAX) && !self.handle.may_have_chunks()? {
            return self.write_unchunked(changes, reply).await;
        }
        // Boxed because this path is rare.
        Box::pin(self.write_chunked(changes, reply)).await
    }

    /// Writes a call's changes and its reply. Every value must fit into a single row.
    pub(super) async fn write_unchunked(
        &self,
        mut changes: CallChanges<'_>,
        reply: &GuestReply,
    ) -> Result<LogEffect, ShardWriteError> {
        let receivers = target_shards(self.services, &changes.writes).await?;
        let feed_change = match (changes.feed.take(), erasure::requested_key(&changes.writes)) {
            (Some(FeedChange::Publish(entries)), Some(_)) => Some(FeedChange::PublishAndRemove(entries)),
            (_, Some(_)) => Some(FeedChange::Remove),
            (change, None) => change,
        };
        // The handling of events depends on the feed head, which a query may write (rule 40).
        let publishes = feed_change.is_some();
        // Lock this before the shared rows, so that no other object waits for this object's queries.
        let needs_lock = !self.call.is_enqueue && (publishes || self.services.object_locks.has_queries());
        let mut write_guard = if needs_lock { Some(self.exclude_queries().await) } else { None };
        let order =
            if needs_lock || self.call.is_enqueue { WriteOrder::Any } else { WriteOrder::BetweenQueries };
        if changes.idempotent.is_none() && changes.shared.is_none() && receivers.is_empty() && !publishes {
            let writes = with_index_rows(self.handle, changes.writes)?;
            let stored_reply = (!changes.is_internal_write).then(|| encode_for_log(reply));
            return self.submit(to_changes(writes), stored_reply, order).await;
        }
        let FeedUpdate { writes: feed_rows, notifications, .. } = match feed_change {
            Some(change) => Box::pin(self.prepare_feed_update(change)).await?,
            None => FeedUpdate::default(),
        };
        changes.writes.extend(feed_rows);
        let mut shared_rows = match (self.handle.try_lock_shared_rows(), &mut write_guard) {
            (Some(shared_rows), _) => shared_rows,
            // The holder may be waiting for a client's query, and that for a query to this object.
            (None, Some(guard)) => {
                Box::pin(guard.admit_internal_queries(self.handle.lock_shared_rows())).await
            }
            (None, None) => self.handle.lock_shared_rows().await,
        };
        let write_result = self.write_shared(changes, order, receivers, reply, &mut shared_rows).await;
        match write_result {
            Ok(_) => self.notify_subscribers(notifications),
            Err(_) => shared_rows.invalidate_counts(),
        }
        write_result
    }

    /// Writes a call's changes while holding the shared rows lock.
    async fn write_shared(
        &self,
        changes: CallChanges<'_>,
        order: WriteOrder,
        receivers: Vec<ShardId>,
        reply: &GuestReply,
        shared_rows: &mut SharedRows,
    ) -> Result<LogEffect, ShardWriteError> {
        let CallChanges { writes, idempotent, shared: change, is_stored, is_internal_write, .. } = changes;
        if !receivers.is_empty() {
            let undelivered = shared_rows.undelivered(&*self.handle.view)?;
            if !is_stored && *undelivered >= UNDELIVERED_MAX {
                let message =
                    format!("{undelivered} messages from {} are awaiting delivery", self.call.workload.name);
                return Err(ShardWriteError::Busy(message));
            }
            *undelivered += receivers.len();
        }
        let mut writes = self
            .handle
            .message_naming(&self.services.cluster.view())
            .assign_names(AllRules, writes, receivers);
        if let Some(change) = change {
            writes.extend(change(&*self.handle.view, shared_rows)?);
        }
        if let Some(key) = erasure::requested_key(&writes) {
            self.handle.record_erasure()?;
            let marker_rows = erasure::start_writes(&*self.handle.view, key, self.cluster_time_ms_or_zero())?;
            writes.extend(marker_rows);
        }
        let mut changes = with_index_rows(self.handle, writes)?;
        let (time_served, mut growth) = (shared_rows.aged_until.elapsed(), 0);
        if let Some(idempotency) = &idempotent {
            let state_bytes_max = guests::limits(&self.call.workload.spec.limits).state_bytes;
            let stored = idempotency.record_reply(
                &*self.handle.view,
                state_bytes_max,
                self.workload.version,
                reply,
                time_served,
            )?;
            growth = self.handle.view.quota_exempt_growth(&stored)?;
            changes.extend(stored);
        }
        if changes.is_empty() {
            return Ok(LogEffect::Unchanged);
        }
        self.submit(to_changes(changes), (!is_internal_write).then(|| encode_for_log(reply)), order).await?;
        if idempotent.is_some() {
            shared_rows.aged_until += time_served;
            self.handle.view.add_quota_exempt_bytes(growth);
        }
        Ok(LogEffect::Appended)
    }

    /// Appends the changes to the log. Without a `reply`, the batch is not attributed to the call.
    pub(super) async fn submit(
        &self,
        changes: Vec<Change>,
        reply: Option<Bytes>,
        order: WriteOrder,
    ) -> Result<LogEffect, ShardWriteError> {
        debug_assert!(
            !self.handle.bypasses_history(self.key(), &changes, reply.is_some()),
            "a write has no history images"
        );
        let workload = String::from(&*self.handle.namespace);
        let request = if reply.is_some() { self.call.id } else { 0 };
        let growth = self.handle.view.feed_and_staging_growth(&changes)?;
        // Other batches only stage or clean up rows that no read returns.
        let obeys_fence = reply.is_some() && self.call.query.is_none() && self.input.operation.obeys_fence();
        let is_fenced = |view: &View| obeys_fence && view.fences.covers(&self.call.workload.name);
        let mut batch = WriteBatch { request, workload, changes, reply, idempotency: None };
        let (view_changes, mut exclusive) = (self.services.cluster.changed(), None);
        loop {
            // Read the change count first, so that the view is at least as new.
            let change_count = *view_changes.borrow();
            let view = self.services.cluster.view();
            if self.call.is_deleted(&view) {
                return Err(ShardWriteError::Deleted);
            }
            if is_fenced(&view) {
                return Err(ShardWriteError::Fenced);
            }
            if !self.handle.may_write(&view) {
                return Err(ShardWriteError::NotServed);
            }
            self.park_messages(&mut batch.changes, &view)?;
            check_large_rows(view.format_level, || batch.large_rows_bytes() > 0)
                .map_err(ShardWriteError::TooLarge)?;
            // Boxed because the slow path is rare.
            if !self.is_placement_stable(&view) && !Box::pin(self.check_placement(&view)).await? {
                continue;
            }
            // If anything has changed, check again at the moment the write becomes visible. A deploy that
            // asks this node whether the workload has state then either sees the write, or is seen here.
            // So do a fence and a reshard that wait for this node's writes.
            let is_allowed = || {
                if *view_changes.borrow() == change_count {
                    return true;
                }
                let now = self.services.cluster.view();
                self.has_same_placement(&view, &now)
                    && !is_fenced(&now)
                    && self.handle.may_write(&now)
                    && now.last_reshard_step == view.last_reshard_step
            };
            // A query that is registered after this check reads after the batch.
            let must_wait = || {
                order == WriteOrder::BetweenQueries
                    && exclusive.is_none()
                    && self.services.object_locks.has_queries()
            };
            let write_result = self.handle.state.write_when(&batch, &|_| is_allowed() && !must_wait()).await;
            match write_result {
                Err(ShardWriteError::Conflict) if must_wait() => {
                    exclusive = Some(self.exclude_queries().await)
                }
                Err(ShardWriteError::Conflict) => {}
                write_result => {
                    write_result?;
                    self.handle.view.add_quota_exempt_bytes(growth);
                    self.services.follow_up.timer_queue.observe_changes(
                        self.handle.shard,
                        &self.call.workload.name,
                        &batch.changes,
                    );
                    self.services.follow_up.deliveries.observe_changes(
                        self.handle.shard,
                        &self.call.workload.name,
                        &batch.changes,
                    );
                    return Ok(LogEffect::Appended);
                }
            }
        }
    }

    /// Parks the messages whose channel may be that of an old layout, and those that would overtake them.
    fn park_messages(&self, changes: &mut [Change], view: &View) -> Result<(), StateError> {
        for change in
            changes.iter_mut().filter(|change| change.key.first() == Some(&OUTBOX) && change.value.is_some())
        {
            let Some((channel, parked_row)) = parked_row(&change.key) else { continue };
            if view.last_reshard_step > self.applied
                || view.reshard_of(channel.workload).is_some()
                || self.handle.has_parked(channel.workload)?
            {
                self.handle.record_parked();
                change.key = parked_row;
            }
        }
        Ok(())
    }

    /// Waits until no query of the call's object is running.
    async fn exclude_queries(&self) -> ExclusiveGuard {
        // Boxed to keep the future of every call small.
        Box::pin(
            self.services
                .object_locks
                .get(&self.call.workload, self.handle.shard, self.key())
                .lock_exclusive(),
        )
        .await
    }

    /// Waits until the log is committed up to `position`.
    pub(super) async fn wait_for_commit(&self, position: Position) -> Result<(), ShardWriteError> {
        let mut committed = self.handle.state.committed();
        let committed = committed.wait_for(|committed| *committed >= position);
        match timeout_at(self.call.deadline.into(), committed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ShardWriteError::NotServed),
        }
    }
}

/// Returns the destination shard of each message in a call's writes, in write order.
async fn target_shards(context: &TaskContext, writes: &[Write]) -> Result<Vec<ShardId>, ShardWriteError> {
    let mut shards = Vec::new();
    for (staged, row) in writes.iter().filter_map(staged_message) {
        let view = context.cluster.view();
        // On a retry, `send` itself reports the error.
        let undeployed_error =
            || ShardWriteError::Busy(format!("{} was undeployed during the call", staged.workload));
        let workload = view.workloads.get(staged.workload).ok_or_else(undeployed_error)?;
        let message: SentMessage = decode(row)?;
        let shard = shard_of(&context.guests, &view, workload, &message.to).await;
        shards.push(
            shard.map_err(|error| ShardWriteError::NoReceiver(format!("{}: {error}", staged.workload)))?,
        );
    }
    Ok(shards)
}

/// Adds the index rows for timers and expiring values to a call's writes.
fn with_index_rows(handle: &StateHandle, writes: Vec<Write>) -> Result<Vec<Write>, StateError> {
    if writes.iter().any(|write| parse_ttl_row(&write.key).is_some()) {
        handle.record_expiry()?;
    }
    let writes = if handle.may_expire()? { with_expiry(&*handle.view, writes)? } else { writes };
    with_timer_index(&*handle.view, writes)
}
