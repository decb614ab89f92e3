//! Confirms that a paused workload has no running call on a shard, and no message in flight from it.
//!
//! The confirmation stays true. This node has applied the pause, so no call of the workload starts, and every
//! new message to it is parked. A later owner has applied it too, because its lease depends on that.

use shardloom::calls::state_handles::StateHandle;
use shardloom_cluster::mutation::Mutation;
use shardloom_objects::outbox;
use shardloom_protocol::peer::TransferError;
use shardloom_sharding::ids::ShardId;

use super::owners::Owners;
use super::store::ServedShard;

pub(super) async fn confirm(owners: Owners<'_>, shard: ShardId) -> Result<(), TransferError> {
    if Mutation::ReshardDrain.is_active() {
        return Ok(());
    }
    let Owners { server, workload: name, .. } = owners;
    let served = ServedShard::enter(server, shard)?;
    if server.router.started_slots().is_some_and(|slots| slots.has_calls(shard, name)) {
        let reason = format!("a call of {name} is still running. To wait longer for it, raise --wait");
        return Err(TransferError::Failed(reason));
    }
    let view = server.cluster.view();
    for sender in served.state.namespaces().iter().filter_map(|namespace| view.erasures.owner(namespace)) {
        let handle = server.router.state_handle(shard, sender).ok_or(TransferError::NotServed)?;
        if let Some(receiver) = receiver_in_flight(&handle, sender, name, view.origin_of(sender)).await? {
            return Err(TransferError::Failed(format!(
                "messages from {sender} to {receiver} are not delivered yet"
            )));
        }
    }
    served.wait_committed().await
}

async fn receiver_in_flight(
    handle: &StateHandle,
    sender: &str,
    name: &str,
    origin: u64,
) -> Result<Option<String>, TransferError> {
    // A message that changes its channel could escape the scan.
    let _shared_rows = handle.lock_shared_rows().await;
    let is_relevant = |receiver: &str, shard| match receiver == name {
        true => outbox::has_receiving_shard(shard),
        false => sender == name && shard != outbox::UNROUTABLE,
    };
    outbox::find_undelivered(&*handle.view, origin, is_relevant)
        .map_err(|error| TransferError::Failed(error.to_string()))
}
