//! One request about feeds or sockets to another node.

use std::time::Duration;

use shardloom_protocol::live::{LiveReply, LiveRequest};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Class;
use tokio::time::Instant;

use crate::server::NodeServer;

/// How long a node may take: about as long as the shards of a dead one need to be served again.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(2);

/// What a node answers; nothing if it does not. It goes the way of calls, by a third node if need be.
pub(super) async fn request(server: &NodeServer, node: NodeId, request: LiveRequest) -> Option<LiveReply> {
    let request = PeerRequest::Live(Box::new(request)).encode().ok()?;
    let until = Instant::now() + REPLY_WAIT_MAX;
    let reply = server.router.detours.request(&server.cluster, (node, Class::Requests), request, until).await;
    match PeerReply::decode(&reply.ok()?) {
        Ok(PeerReply::Live(reply)) => Some(reply),
        _ => None,
    }
}
