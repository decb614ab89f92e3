//! Repairs shards that have lost too many replicas. The operator accepts the loss of any data that only the
//! lost replicas held.
//!
//! Every reachable node reports where its logs end. The repair names the surviving replicas by node and disk.
//! The shard is then recovered from the highest of their logs under a new epoch, even though they are not a
//! seal quorum. Omitted nodes stop being replicas. If one returns, its epoch is stale, its tail is ignored
//! and its log is deleted.

pub mod endpoints;

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_control::ControlCommand;
use shardloom_control::operations::RepairShards;
use shardloom_protocol::peer::{LogEnds, TransferError, rpc};
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Epoch, NodeId, Replica, ShardId, Tail};
use shardloom_sharding::map_codec::encode_changes;
use shardloom_sharding::protocol::control::EmptyShardPolicy;
use shardloom_sharding::protocol::quorum::seal_quorum;
use shardloom_transport::TrafficClass;

use super::status::serving;
use crate::server::NodeServer;

/// Timeout for a node to report its log ends. A node that does not reply in time counts as lost.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// A shard with too few remaining replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedShard {
    pub shard: ShardId,
    /// The committed epoch.
    pub base: Epoch,
    /// The committed replicas.
    pub replicas: Vec<Replica>,
    /// Replicas that replied and still have the same disk, with their log tails, highest first.
    pub survivors: Vec<(Replica, Tail)>,
    /// Replicas that replied and still have the same disk, but whose state is damaged. Their remaining data
    /// is better than none.
    pub partly_readable: Vec<Replica>,
    /// Members that hold replicas but did not reply. They may only be stopped.
    pub down: Vec<NodeId>,
}

impl DamagedShard {
    /// Returns whether no replica has any of the shard's data.
    pub fn is_lost(&self) -> bool {
        self.survivors.is_empty() && self.partly_readable.is_empty()
    }
}

/// The damaged shards, and the nodes that could host an empty replacement.
#[derive(Debug)]
pub struct DamageReport {
    /// Damaged shards, in shard order.
    pub damaged: Vec<DamagedShard>,
    reachable: Vec<Replica>,
}

/// Finds the shards among `requested_shards` that have too few replicas left to recover. Checks all shards if
/// `requested_shards` is empty. Fails if a named shard does not exist or has enough replicas.
pub async fn find_damaged(
    server: &NodeServer,
    requested_shards: &[ShardId],
) -> Result<DamageReport, Problem> {
    let view = server.cluster.view();
    if let Some(unknown) = requested_shards.iter().find(|shard| shard.0 >= view.shard_count()) {
        return Err(Problem::new(Code::BadRequest, format!("shard {unknown} does not exist")));
    }
    let is_wanted = |shard: &ShardId| requested_shards.is_empty() || requested_shards.contains(shard);
    let shards: Vec<ShardId> = view.map.shards().filter(is_wanted).collect();
    let (log_ends, served_flags) =
        tokio::join!(fetch_all_log_ends(server, &view, &shards), serving::collect(server, &view));
    let mut damaged_shards = Vec::new();
    for shard in shards {
        let replicas: Vec<Replica> = view.map.replicas(shard).collect();
        let end = |replica: &Replica| {
            let (disk, tails) = log_ends.get(&replica.node)?;
            (*disk == replica.disk).then(|| Some((*replica, *tails.get(&shard)?))).flatten()
        };
        let mut survivors: Vec<(Replica, Tail)> = replicas.iter().filter_map(end).collect();
        let has_same_disk =
            |replica: &&Replica| log_ends.get(&replica.node).is_some_and(|(disk, _)| *disk == replica.disk);
        // A replica with damaged state still has its log, and a serving owner is rebuilding the state.
        let log_count = replicas.iter().filter(has_same_disk).count();
        let is_rebuilding = served_flags[shard.index()] && !survivors.is_empty();
        let reachable_count = if is_rebuilding { log_count } else { survivors.len() };
        if reachable_count < seal_quorum(replicas.len()) {
            survivors.sort_by_key(|(_, tail)| std::cmp::Reverse(*tail));
            let is_partly_readable = |replica: &&Replica| {
                has_same_disk(replica) && survivors.iter().all(|(survivor, _)| survivor != *replica)
            };
            let partly_readable = replicas.iter().filter(is_partly_readable).copied().collect();
            let is_down = |node: &NodeId| !log_ends.contains_key(node) && view.members.contains_key(node);
            let down_nodes = replicas.iter().map(|replica| replica.node).filter(is_down).collect();
            let base = view.map.epoch(shard);
            damaged_shards.push(DamagedShard {
                shard,
                base,
                replicas,
                survivors,
                partly_readable,
                down: down_nodes,
            });
        } else if !requested_shards.is_empty() {
            let detail = format!(
                "shard {shard} does not need repair: {reachable_count} of its {} replicas are reachable, so it will \
                 recover automatically",
                replicas.len()
            );
            return Err(Problem::new(Code::Refused, detail));
        }
    }
    let reachable = log_ends.iter().map(|(node, (disk, _))| Replica { node: *node, disk: *disk }).collect();
    Ok(DamageReport { damaged: damaged_shards, reachable })
}

/// Repairs damaged shards from their highest remaining log, and returns them. A shard with no remaining
/// replica is recreated empty if `nothing_left` allows it. Otherwise the whole repair fails.
pub async fn repair(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    requested_shards: &[ShardId],
    nothing_left: EmptyShardPolicy,
) -> Result<Vec<DamagedShard>, Problem> {
    let DamageReport { damaged, reachable } = find_damaged(server, requested_shards).await?;
    let lost_shards: Vec<String> =
        damaged.iter().filter(|damage| damage.is_lost()).map(|damage| damage.shard.to_string()).collect();
    if nothing_left == EmptyShardPolicy::Reject && !lost_shards.is_empty() {
        let detail = format!(
            "shard(s) {} have no remaining replica, so nothing was changed. To recreate them as empty \
             shards, add --accept-empty",
            lost_shards.join(", ")
        );
        return Err(Problem::new(Code::Refused, detail));
    }
    if damaged.is_empty() {
        return Ok(damaged);
    }
    let view = server.cluster.view();
    let mut changes = Vec::with_capacity(damaged.len());
    for DamagedShard { shard, base, survivors, partly_readable, .. } in &damaged {
        let mut replicas: Vec<Replica> = survivors.iter().map(|(replica, _)| *replica).collect();
        if replicas.is_empty() {
            replicas.extend(partly_readable.first());
        }
        let is_in_pool = |replica: &Replica| {
            let labels = view.members.get(&replica.node).map(|member| &member.labels);
            labels.zip(view.pools.of_shard(*shard)).is_some_and(|(labels, (_, pool))| pool.admits(labels))
        };
        if replicas.is_empty() {
            replicas.extend(reachable.iter().copied().filter(is_in_pool).cycle().nth(changes.len()));
        }
        let no_owner = || {
            Problem::new(
                Code::ShardUnavailable,
                format!("no reachable node of its pool can own shard {shard}"),
            )
        };
        let may_own =
            |replica: &&Replica| is_in_pool(replica) || view.map.owner(*shard) == Some(replica.node);
        let owner = replicas.iter().find(may_own).ok_or_else(no_owner)?.node;
        changes.push(Change { shard: *shard, base: *base, owner, replicas: replicas.into_iter().collect() });
    }
    let encoded_changes =
        encode_changes(&changes).map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let repair = RepairShards { changes: encoded_changes.into(), nothing_left };
    server.cluster.write_and_await_all_nodes(authorization, ControlCommand::RepairShards(repair)).await?;
    Ok(damaged)
}

type DiskTails = (shardloom_sharding::ids::DiskId, BTreeMap<ShardId, Tail>);

async fn fetch_all_log_ends(
    server: &NodeServer,
    view: &View,
    shards: &[ShardId],
) -> BTreeMap<NodeId, DiskTails> {
    let local = || async { server.cluster.log_ends(shards.to_vec()).await.map_err(TransferError::Failed) };
    let (nodes, request) = (view.live_nodes().collect(), rpc::LogEnds(shards.to_vec()));
    let mut log_ends = BTreeMap::new();
    for (node, reply) in
        server.cluster.fan_out(nodes, TrafficClass::Bulk, request, REPLY_TIMEOUT, local).await
    {
        match reply {
            Ok(Ok(LogEnds { disk, tails })) => {
                drop(log_ends.insert(node, (disk, tails.into_iter().collect())))
            }
            _ if node == view.this_node => {}
            other => tracing::warn!(%node, ?other, "failed to get log positions from node"),
        }
    }
    log_ends
}
