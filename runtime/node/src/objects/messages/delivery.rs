//! One delivery on a channel, following the steps described in [`outbox`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt;
use shardloom::calls::lookup::{ShardLookupError, shard_of};
use shardloom::calls::request::CallRequest;
use shardloom::calls::state_handles::StateHandle;
use shardloom::cluster::state::{ShardWriteError, batch, to_changes};
use shardloom::problem::Code;
use shardloom::view::View;
use shardloom_host::{StateError, Write};
use shardloom_objects::channels::{BlockReason, ChannelId, DeliveryProgress};
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::outbox::{self, DeliveryBatch, MessageNamer, UNROUTABLE};
use shardloom_objects::timer_scheduler::WorkloadShard;
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::operation::Operation;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Time allowed for a delivery before it is retried.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Moves the oldest messages out of a channel. An error means that none has left it.
pub async fn deliver(server: &NodeServer, channel: &ChannelId) -> Result<DeliveryProgress, BlockReason> {
    let (from, to) = (&*channel.from.workload, &*channel.to);
    let mut permit = None;
    let (view, handle, own_origin, mut next) = loop {
        let view = server.cluster.view();
        let Some(handle) = state_handle(server, &view, &channel.from)? else {
            return Ok(DeliveryProgress::Empty);
        };
        let own_origin = view.origin_of(from);
        let oldest = DeliveryBatch::oldest(AllRules, &*handle.view, channel, own_origin)?;
        if permit.is_some() || !oldest.as_ref().is_some_and(DeliveryBatch::is_large) {
            break (view, handle, own_origin, oldest);
        }
        // Do not hold the batch in memory during the wait.
        drop(oldest);
        permit = Some(server.router.follow_up.deliveries.large_deliveries.acquire().await);
    };
    let mut unroutable = None;
    while let Some(message_batch) = next {
        if view.restores.holds(from) || view.restores.holds(to) {
            return Err(BlockReason::Restoring);
        }
        if view.reshard_of(to).is_some() && !outbox::has_receiving_shard(channel.shard) {
            return Err(BlockReason::Resharding);
        }
        let void =
            message_batch.drop_obsolete(|origin, known| view.is_deleted_since(from, to, origin, known));
        if !void.is_empty() {
            return write(server, &handle, &channel.from, |_| Ok(void), |_| true)
                .await
                .map(|()| DeliveryProgress::Delivered);
        }
        let leaves_after = outbox::send_gate(AllRules, handle.state.last_write_position());
        handle.state.await_commit(leaves_after).await.map_err(|_| not_written(ShardWriteError::NotServed))?;
        let shards = destination_shards(server, &view, channel, &message_batch, &mut unroutable).await?;
        if shards.iter().any(|shard| *shard != channel.shard) {
            let reroute = |naming| message_batch.reroute(AllRules, &shards, naming, view.applied);
            // A reshard that has begun since may have found no message on the new channel.
            let is_current = |now: &View| now.last_reshard_step == view.last_reshard_step;
            return write(server, &handle, &channel.from, reroute, is_current)
                .await
                .map(|()| DeliveryProgress::Delivered);
        }
        if channel.shard != UNROUTABLE {
            send(server, &view, channel, &message_batch).await?;
            let (writes, progress) = message_batch.confirm(own_origin, is_backup_running(server))?;
            return write(server, &handle, &channel.from, |_| Ok(writes), |_| true).await.map(|()| progress);
        }
        next = message_batch.next_batch(&*handle.view)?;
    }
    unroutable.map_or(Ok(DeliveryProgress::Empty), Err)
}

/// Returns whether delivered messages must be retained for a running backup.
pub fn is_backup_running(server: &NodeServer) -> bool {
    let retained_until = server.cluster.view().messages_retained_until;
    retained_until > 0 && server.router.time.now().is_none_or(|now| now <= retained_until)
}

/// Deletes the messages that a workload's shard retained for a backup. An error means that some remain.
pub async fn release(server: &NodeServer, location: &WorkloadShard) -> Result<(), BlockReason> {
    loop {
        let view = server.cluster.view();
        if view.restores.holds(&location.workload) {
            return Err(BlockReason::Restoring);
        }
        let Some(handle) = state_handle(server, &view, location)? else { return Ok(()) };
        let removals = outbox::release_retained(&*handle.view, view.origin_of(&location.workload))?;
        if removals.is_empty() {
            return Ok(());
        }
        write(server, &handle, location, |_| Ok(removals), |_| true).await?;
    }
}

/// Returns the workload's state on a shard. Returns `None` if another node owns the shard, since that node
/// scans for any remaining messages.
fn state_handle(
    server: &NodeServer,
    view: &View,
    location: &WorkloadShard,
) -> Result<Option<Arc<StateHandle>>, BlockReason> {
    match server.router.state_handle(location.shard, &location.workload) {
        None if view.map.owner(location.shard) == Some(view.this_node) => {
            Err(not_written(ShardWriteError::NotServed))
        }
        handle => Ok(handle),
    }
}

/// Returns the current destination shard of each message. `unroutable` receives the reason for the first
/// message that has none.
async fn destination_shards(
    server: &NodeServer,
    view: &View,
    channel: &ChannelId,
    message_batch: &DeliveryBatch,
    unroutable: &mut Option<BlockReason>,
) -> Result<Vec<ShardId>, BlockReason> {
    let workload = view.workloads.get(&*channel.to).ok_or(BlockReason::NotDeployed)?;
    // Retry the shard function before moving a message, because one that has already arrived would be
    // delivered again.
    let locate = |key| shard_of(&server.guests, view, workload, key);
    let mut shards = Vec::new();
    for key in message_batch.keys() {
        let placement = match key {
            Err(error) => Err(BlockReason::Unreadable(error.to_string())),
            Ok(key) => match locate(key).or_else(|_| locate(key)).await {
                Ok(shard) => Ok(shard),
                Err(ShardLookupError::FunctionFailed(reason)) => {
                    Err(BlockReason::NoShard { key: key.to_owned(), why: reason })
                }
                Err(ShardLookupError::NotLoaded(reason)) => return Err(BlockReason::NotServed(reason)),
            },
        };
        shards.push(placement.unwrap_or_else(|reason| {
            unroutable.get_or_insert(reason);
            UNROUTABLE
        }));
    }
    Ok(shards)
}

/// Sends a batch to the owner of its shard, and waits until it is committed there.
async fn send(
    server: &NodeServer,
    view: &View,
    channel: &ChannelId,
    message_batch: &DeliveryBatch,
) -> Result<(), BlockReason> {
    let open_call = server.router.register_call();
    let request = GuestRequest {
        key: message_batch.keys().flatten().next().unwrap_or_default().to_owned(),
        method: String::new(),
        headers: Vec::new(),
        body: Bytes::new(),
        http: None,
    };
    let operation = Operation::Deliver(Arc::new(message_batch.delivery()));
    let call_request = CallRequest::internal(
        open_call.id(),
        request,
        operation,
        view.this_node,
        Instant::now() + DELIVERY_TIMEOUT,
    );
    // Waiting out the deadline for a shard that is down would take a delivery slot from other channels.
    let is_down = |view: &View| view.is_down(channel.shard);
    let deadline = call_request.deadline;
    let outage = async {
        let view = server.cluster.view_when(is_down, deadline).await;
        if !is_down(&view) {
            std::future::pending::<()>().await;
        }
    };
    let response = tokio::select! {
        biased;
        () = outage => return Err(BlockReason::NotServed(format!("shard {} is unavailable", channel.shard))),
        response = server.router.call(&channel.to, None, call_request) => response,
    };
    let response = response.map_err(|problem| match problem.code {
        Code::Fenced => BlockReason::Fenced,
        Code::Overloaded | Code::DiskFull => BlockReason::Full(problem.detail),
        _ => BlockReason::NotServed(problem.detail),
    })?;
    response.result.map(drop).map_err(|failure| BlockReason::NotServed(format!("{failure:?}")))
}

/// Writes the outcome of a delivery while holding the lock on the rows that objects share.
async fn write(
    server: &NodeServer,
    handle: &StateHandle,
    location: &WorkloadShard,
    writes: impl FnOnce(MessageNamer) -> Result<Vec<Write>, StateError>,
    condition: impl Fn(&View) -> bool + Send + Sync,
) -> Result<(), BlockReason> {
    let mut shared_rows = handle.lock_shared_rows().await;
    let writes = writes(handle.message_naming(&server.cluster.view()))?;
    let outbox_writes = writes.iter().filter(|write| write.key.first() == Some(&OUTBOX));
    let delta: isize = outbox_writes.map(|write| if write.value.is_some() { 1 } else { -1 }).sum();
    let undelivered = shared_rows.undelivered(&*handle.view)?;
    let batch = batch(&handle.namespace, to_changes(writes));
    handle.write_if(&batch, condition).await.map_err(not_written)?;
    *undelivered = undelivered.saturating_add_signed(delta);
    server.router.follow_up.deliveries.observe_changes(location.shard, &location.workload, &batch.changes);
    Ok(())
}

fn not_written(error: ShardWriteError) -> BlockReason {
    match error {
        ShardWriteError::DiskFull { .. } => BlockReason::Full(format!("at the sender, {error}")),
        _ => BlockReason::NotServed(format!("at the sender, {error}")),
    }
}
