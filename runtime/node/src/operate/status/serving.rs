//! Determines which shards are currently served, as reported by their owners.
//!
//! The committed map only says which node may serve a shard. Only the owner knows whether it holds a lease
//! and has finished recovery.

use std::time::Duration;

use futures::future::join_all;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;
use crate::view::View;

/// Timeout for an owner's reply. The shards of an owner that does not reply count as not served.
const REPLY_WAIT_MAX: Duration = Duration::from_millis(500);

/// Returns, for each shard, whether its owner in `view` serves it.
pub async fn collect(server: &NodeServer, view: &View) -> Vec<bool> {
    let mut served = vec![false; view.map.shards().len()];
    let owners = view.live_nodes().filter(|node| view.map.owned(*node) > 0);
    let replies = join_all(owners.map(|node| async move { (node, fetch(server, view, node).await) })).await;
    for (node, shards) in replies {
        for shard in shards {
            if view.map.owner(shard) == Some(node) {
                served[shard.index()] = true;
            }
        }
    }
    served
}

/// Returns the shards that this node serves.
pub fn local_shards(server: &NodeServer) -> Vec<ShardId> {
    let view = server.cluster.view();
    let owned = view.map.shards().filter(|shard| view.map.owner(*shard) == Some(view.this_node));
    owned.filter(|shard| server.cluster.serving_epoch(*shard).is_some()).collect()
}

async fn fetch(server: &NodeServer, view: &View, node: NodeId) -> Vec<ShardId> {
    if node == view.this_node {
        return local_shards(server);
    }
    let Ok(request) = PeerRequest::Serving.encode() else { return Vec::new() };
    let deadline = Instant::now() + REPLY_WAIT_MAX;
    match server.cluster.request(node, TrafficClass::Control, request, deadline).await {
        Ok(bytes) => match PeerReply::decode(&bytes) {
            Ok(PeerReply::Serving(shards)) => shards,
            other => {
                tracing::warn!(%node, ?other, "failed to get served shards from node");
                Vec::new()
            }
        },
        Err(error) => {
            tracing::debug!(%node, %error, "failed to get served shards from node");
            Vec::new()
        }
    }
}
