//! What a node does for its peers about questions, feeds and sockets.

use std::sync::Arc;

use shardloom_protocol::live::{LiveReply, LiveRequest};
use shardloom_protocol::peer::PeerReply;
use shardloom_protocol::shown::ShownCall;
use shardloom_sharding::ids::NodeId;

use super::{socket_ends, telling};
use crate::access::Identity;
use crate::calls::errand::Errand;
use crate::server::NodeServer;

/// Answers a peer that is a member.
pub async fn serve(server: &NodeServer, from: NodeId, request: LiveRequest) -> PeerReply {
    let (call, errand, by) = match request {
        LiveRequest::Question(ShownCall { call, shown }, question) => {
            let errand = Errand::Question(Arc::new(question));
            let by = if errand.is_nodes_question() { Identity::Node(from) } else { Identity::Client(shown) };
            (call, errand, by)
        }
        LiveRequest::Socket(ShownCall { call, shown }, turn) => {
            (call, Errand::Socket(Arc::new(turn)), Identity::Client(shown))
        }
        LiveRequest::SocketEnds(call, ends) => {
            (call, Errand::SocketEnds(Arc::new(ends)), Identity::Node(from))
        }
        LiveRequest::Follow(node, places) => {
            return PeerReply::Live(LiveReply::Follow(telling::behind(server, node, places).await));
        }
        LiveRequest::News(all) => {
            all.into_iter().for_each(|(object, news)| server.followed.hear(&object, news));
            return PeerReply::Noted;
        }
        LiveRequest::Sockets(sockets) => {
            return PeerReply::Live(LiveReply::Sockets(socket_ends::ended_here(server, sockets)));
        }
    };
    PeerReply::Call(server.router.answer_peer(call, (errand, by), None).await)
}
