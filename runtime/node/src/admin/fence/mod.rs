//! Sets and lifts write fences.
//!
//! An owner checks the fence at the moment when it assigns a log position to a write. A fence is therefore
//! complete once every shard's owner has applied it, and has committed its log up to the position at that
//! time. A later owner has applied the fence too, because its lease depends on that.

pub mod endpoints;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use shardloom::access::AuthorizedAction;
use shardloom::calls::lookup::check_not_gateway;
use shardloom::problem::{Code, Problem};
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetFence;
use shardloom_protocol::call::Executed;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout_at};

use crate::objects::flush;
use crate::server::NodeServer;

/// The time that an owner waits for its commits before it replies with the shards that are ready.
const OWNER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time allowed for all shards. It covers an election and a failover.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sets or lifts a fence, and waits until that has taken effect.
pub async fn set(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    change: SetFence,
) -> Result<(), Problem> {
    let is_fenced = change.id.is_some();
    let view = server.cluster.view();
    // A fence from before the workload became a gateway can still be lifted.
    let name = change.workload.as_ref().filter(|name| is_fenced || !view.fences.covers(name));
    if let Some(workload) = name.and_then(|name| view.workloads.get(name)) {
        check_not_gateway(workload)?;
    }
    let workload = change.workload.clone();
    let shards = workload.as_ref().map_or_else(|| view.map.shards().collect(), |name| view.shards_of(name));
    let write = server.cluster.write_and_await_all_nodes(authorization, ControlCommand::SetFence(change));
    if !is_fenced {
        return write.await.map(drop);
    }
    let entry = flush::before(server, workload, write).await?;
    settle_all(server, entry.index, shards).await
}

async fn settle_all(server: &NodeServer, index: u64, shards: Vec<ShardId>) -> Result<(), Problem> {
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let mut pending = BTreeSet::from_iter(shards);
    while Instant::now() < deadline {
        let nodes = server.cluster.view().live_nodes().collect();
        let local = || settle_local(server, index);
        let replies = server
            .cluster
            .fan_out(nodes, TrafficClass::Control, rpc::SettleWrites(index), OWNER_TIMEOUT * 2, local)
            .await;
        for shard in replies.into_iter().filter_map(|(_, reply)| reply.ok()).flatten() {
            pending.remove(&shard);
        }
        if pending.is_empty() {
            return Ok(());
        }
        sleep(RETRY_DELAY).await;
    }
    let detail = format!(
        "the fence is set, but {} shard(s) are unavailable. Writes that were in flight there may commit when \
         they recover. See `shardloom status`, and repeat the command then",
        pending.len()
    );
    Err(Problem::new(Code::ShardUnavailable, detail).executed(Executed::Unknown))
}

/// Returns the shards on which this node has committed all writes that it accepted before the entry `index`.
pub async fn settle_local(server: &NodeServer, index: u64) -> Vec<ShardId> {
    let deadline = Instant::now() + OWNER_TIMEOUT;
    let view = server.cluster.view_when(|view| view.applied >= index, deadline).await;
    if view.applied < index {
        return Vec::new();
    }
    let settle = |shard| async move {
        let permit = server.cluster.enter(shard).ok()?;
        let state = server.cluster.state(shard, permit.epoch())?;
        timeout_at(deadline, state.await_commit(state.last_write_position())).await.ok()?.ok()?;
        permit.may_reply().then_some(shard)
    };
    join_all(view.map.shards().map(settle)).await.into_iter().flatten().collect()
}
