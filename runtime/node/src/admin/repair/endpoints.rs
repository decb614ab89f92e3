//! `/v1/admin/repair/shards`: lists and repairs shards that have lost too many replicas.

use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::repair::{self as api, Place, Repair, Survivor};
use shardloom_sharding::ids::{NodeId, Replica, ShardId, Tail};
use shardloom_sharding::protocol::control::EmptyShardPolicy;

use crate::admin::repair::{self, DamagedShard};
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/admin/repair/shards`
pub async fn show(server: Arc<NodeServer>, _: AdminRequest) -> Result<Vec<api::Damage>, Problem> {
    let scan = repair::find_damaged(&server, &[]).await?;
    Ok(rows(&server.cluster.view(), &scan.damaged))
}

/// `POST /v1/admin/repair/shards`
pub async fn repair(
    server: Arc<NodeServer>,
    request: AdminRequest<(), Repair>,
) -> Result<Vec<api::Damage>, Problem> {
    let Repair { shards, accept_data_loss, accept_empty } = request.body;
    if !accept_data_loss {
        return Err(Problem::new(
            Code::BadRequest,
            "a repair may lose acknowledged writes: review `shardloom repair shards`, then pass \
             --accept-data-loss",
        ));
    }
    let shards: Vec<ShardId> = shards.into_iter().map(ShardId).collect();
    let nothing_left = if accept_empty { EmptyShardPolicy::StartEmpty } else { EmptyShardPolicy::Reject };
    let outcome = repair::repair(&server, &request.authorization, &shards, nothing_left).await?;
    Ok(rows(&server.cluster.view(), &outcome))
}

fn rows(view: &View, damaged_shards: &[DamagedShard]) -> Vec<api::Damage> {
    damaged_shards.iter().map(|damage| row(view, damage)).collect()
}

fn row(view: &View, damage: &DamagedShard) -> api::Damage {
    let survivor = |(replica, tail): &(Replica, Tail)| Survivor {
        node: replica.node.to_string(),
        epoch: tail.stamp.0,
        position: tail.position.0,
    };
    let address = |node: &NodeId| Place {
        node: node.to_string(),
        http: view.members.get(node).map(|member| member.http.clone()).unwrap_or_default(),
    };
    let may_be_lost = match damage.survivors.first() {
        Some((_, tail)) => format!(
            "writes stored only on the lost replicas: those up to entry {} of epoch {} are safe",
            tail.position, tail.stamp
        ),
        None if !damage.partly_readable.is_empty() => {
            "the damaged data: the rest is on the disk of the only remaining replica".to_owned()
        }
        None => "everything: no replica is left".to_owned(),
    };
    api::Damage {
        shard: damage.shard.0,
        empty: damage.is_lost(),
        owner: view.map.owner(damage.shard).map(|owner| owner.to_string()),
        replicas: damage.replicas.iter().map(|replica| replica.node.to_string()).collect(),
        survivors: damage.survivors.iter().map(survivor).collect(),
        down: damage.down.iter().map(address).collect(),
        may_be_lost,
    }
}
