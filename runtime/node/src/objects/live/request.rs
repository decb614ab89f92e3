//! Sends a feed or WebSocket request to another node.

use std::time::Duration;

use shardloom_protocol::live::{LiveReply, LiveRequest};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Time allowed for a node to respond: about as long as the failover of a dead node's shards.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Sends a request and returns the reply, if any. It takes the same path as calls, through a relay if
/// necessary.
pub(super) async fn request(server: &NodeServer, node: NodeId, request: LiveRequest) -> Option<LiveReply> {
    let request = PeerRequest::Live(Box::new(request)).encode().ok()?;
    let until = Instant::now() + REPLY_WAIT_MAX;
    let reply =
        server.router.relays.request(&server.cluster, (node, TrafficClass::Requests), request, until).await;
    match PeerReply::decode(&reply.ok()?) {
        Ok(PeerReply::Live(reply)) => Some(reply),
        _ => None,
    }
}
