//! Handles peer requests for feeds and WebSockets.

use shardloom_protocol::live::{LiveReply, LiveRequest};
use shardloom_protocol::peer::PeerReply;

use super::{closed_sockets, feed_publisher};
use crate::server::NodeServer;

/// Handles a request from a cluster member.
pub async fn serve(server: &NodeServer, request: LiveRequest) -> PeerReply {
    match request {
        LiveRequest::Follow(node, cursors) => {
            PeerReply::Live(LiveReply::Follow(feed_publisher::events_after(server, node, cursors).await))
        }
        LiveRequest::News(all) => {
            for (object, notification) in all {
                server.subscriptions.handle_notification(&object, notification);
            }
            PeerReply::Ack
        }
        LiveRequest::Sockets(sockets) => {
            PeerReply::Live(LiveReply::Sockets(closed_sockets::closed_locally(server, sockets)))
        }
        _ => PeerReply::Rejected("unexpected request".into()),
    }
}
