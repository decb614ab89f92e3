//! Determines which shards are currently served, as reported by their owners.
//!
//! The committed map only says which node may serve a shard. Only the owner knows whether it holds a lease
//! and has finished recovery.

use std::time::Duration;

use shardloom::cluster::peers::RpcError;
use shardloom::view::View;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Timeout for an owner's reply. The shards of an owner that does not reply count as not served.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns, for each shard, whether its owner in `view` serves it.
pub async fn collect(server: &NodeServer, view: &View) -> Vec<bool> {
    let mut served_flags = vec![false; view.map.shards().len()];
    let owners = view.live_nodes().filter(|node| view.map.owned(*node) > 0).collect();
    let local = || async { local_shards(server) };
    let replies =
        server.cluster.fan_out(owners, TrafficClass::Control, rpc::Serving, REPLY_TIMEOUT, local).await;
    for (node, reply) in replies {
        let shards = reply.unwrap_or_else(|error| {
            match error {
                RpcError::NoReply(_) => {
                    tracing::debug!(%node, %error, "failed to get served shards from node")
                }
                _ => tracing::warn!(%node, %error, "failed to get served shards from node"),
            }
            Vec::new()
        });
        for shard in shards {
            if view.map.owner(shard) == Some(node) {
                served_flags[shard.index()] = true;
            }
        }
    }
    served_flags
}

/// Returns the shards that this node serves.
pub fn local_shards(server: &NodeServer) -> Vec<ShardId> {
    let view = server.cluster.view();
    let owned_shards = view.map.shards().filter(|shard| view.map.owner(*shard) == Some(view.this_node));
    owned_shards.filter(|shard| server.cluster.serving_epoch(*shard).is_some()).collect()
}
