//! Sends a feed or WebSocket request to another node.

use std::time::Duration;

use shardloom_protocol::peer::rpc::Rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Time allowed for a node to respond: about as long as the failover of a dead node's shards.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a request, through a relay if necessary, and returns the reply, if any.
pub(super) async fn request<R: Rpc>(server: &NodeServer, node: NodeId, request: R) -> Option<R::Reply> {
    server.rpc_with_relay(node, TrafficClass::Requests, request, Instant::now() + REPLY_TIMEOUT).await.ok()
}
