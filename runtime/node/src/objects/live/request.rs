//! Sends a feed or WebSocket request to another node.

use std::time::Duration;

use shardloom_protocol::peer::rpc::Rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Time allowed for a node to respond: about as long as the failover of a dead node's shards.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The lowest transfer rate that a request with events must survive, in bytes per second.
const BYTES_PER_S_MIN: f64 = (1 << 20) as f64;

/// Sends a request, through a relay if necessary, and returns the reply, if any.
pub(super) async fn request<R: Rpc>(server: &NodeServer, node: NodeId, request: R) -> Option<R::Reply> {
    request_large(server, node, request, 0).await
}

/// Like [`request`], but allows time to transfer `bytes`.
pub(super) async fn request_large<R: Rpc>(
    server: &NodeServer,
    node: NodeId,
    request: R,
    bytes: usize,
) -> Option<R::Reply> {
    let deadline = Instant::now() + REPLY_TIMEOUT + Duration::from_secs_f64(bytes as f64 / BYTES_PER_S_MIN);
    server.rpc_with_relay(node, TrafficClass::Requests, request, deadline).await.ok()
}
