//! Handles peer requests for queries, feeds and WebSockets.

use std::sync::Arc;

use shardloom_protocol::credentials::ClientCall;
use shardloom_protocol::live::{LiveReply, LiveRequest};
use shardloom_protocol::peer::PeerReply;
use shardloom_sharding::ids::NodeId;

use super::{closed_sockets, feed_publisher};
use crate::access::Identity;
use crate::calls::request::CallKind;
use crate::server::NodeServer;

/// Handles a request from a cluster member.
pub async fn serve(server: &NodeServer, peer: NodeId, request: LiveRequest) -> PeerReply {
    let (call, kind, identity) = match request {
        LiveRequest::Question(ClientCall { call, shown: credentials }, query) => {
            let kind = CallKind::Query(Arc::new(query));
            let identity =
                if kind.is_internal_query() { Identity::Node(peer) } else { Identity::Client(credentials) };
            (call, kind, identity)
        }
        LiveRequest::Socket(ClientCall { call, shown: credentials }, context) => {
            (call, CallKind::Socket(Arc::new(context)), Identity::Client(credentials))
        }
        LiveRequest::SocketEnds(call, closed_sockets) => {
            (call, CallKind::SocketsClosed(Arc::new(closed_sockets)), Identity::Node(peer))
        }
        LiveRequest::Follow(node, cursors) => {
            return PeerReply::Live(LiveReply::Follow(
                feed_publisher::events_after(server, node, cursors).await,
            ));
        }
        LiveRequest::News(all) => {
            all.into_iter().for_each(|(object, notification)| {
                server.subscriptions.handle_notification(&object, notification)
            });
            return PeerReply::Ack;
        }
        LiveRequest::Sockets(sockets) => {
            return PeerReply::Live(LiveReply::Sockets(closed_sockets::closed_locally(server, sockets)));
        }
    };
    PeerReply::Call(server.router.handle_forwarded(call, kind, identity, None).await)
}
