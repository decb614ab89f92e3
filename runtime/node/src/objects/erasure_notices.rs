//! Notifies the other nodes of erased objects. Former owners, and nodes that failed to forward a call, have
//! their own failure lines and recent calls for a key.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use crate::server::NodeServer;

/// Erasures within this interval share a request. Failed requests are retried after it.
const INTERVAL: Duration = Duration::from_secs(1);
/// A slow peer delays the next round by this long.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Objects per request, so that a request stays small even with the longest keys.
const BATCH_MAX: usize = 128;

/// Sends the notices until every member has acknowledged them. Never returns.
pub async fn run(server: &NodeServer) {
    let mut cursors: BTreeMap<NodeId, u64> = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let view = server.cluster.view();
        let peers = view.members.keys().copied().filter(|node| *node != view.this_node);
        cursors = peers.map(|node| (node, cursors.get(&node).copied().unwrap_or(0))).collect();
        let live: Vec<NodeId> = view.live_nodes().collect();
        drop(view);
        let reachable = cursors.iter_mut().filter(|(node, _)| live.contains(node));
        let notices: Vec<_> = reachable.map(|(node, cursor)| notify(server, *node, cursor)).collect();
        join_all(notices).await;
        server.router.records.erased.trim(cursors.values().copied().min().unwrap_or(u64::MAX));
    }
}

/// Sends the notices from `cursor` on, and advances it past those that the peer acknowledges.
async fn notify(server: &NodeServer, node: NodeId, cursor: &mut u64) {
    loop {
        let (objects, next) = server.router.records.erased.read(*cursor, BATCH_MAX);
        let count = objects.len();
        if count == 0 {
            return;
        }
        let (request, deadline) = (rpc::ForgetObjects(objects), Instant::now() + TIMEOUT);
        if server.rpc_with_relay(node, TrafficClass::Control, request, deadline).await.is_err() {
            tracing::debug!(%node, "a peer did not acknowledge erased objects");
            return;
        }
        *cursor = next;
        if count < BATCH_MAX {
            return;
        }
    }
}
