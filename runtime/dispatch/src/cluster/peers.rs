//! Requests and streams to the servers of other nodes.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use shardloom_cluster::nodes::peers::PeerError;
use shardloom_protocol::envelope::EnvelopeError;
use shardloom_protocol::peer::PeerReply;
use shardloom_protocol::peer::rpc::Rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{Delivery, TrafficClass, TransportError, Tunnel};
use tokio::time::Instant;

use super::ClusterClient;

/// The reason that a request to a peer got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerRequestError {
    /// The request never left this node, so it was not executed.
    #[error("the request was not sent: {0}")]
    NotSent(String),
    /// Too many requests to the peer are in flight, so this one was not executed.
    #[error("too many requests to the peer are in flight")]
    Overloaded,
    /// The request was sent but no reply arrived, so it may have been executed.
    #[error("no reply was received: {0}")]
    Unknown(String),
}

/// The reason that an [`Rpc`] did not get its reply.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum RpcError {
    #[error(transparent)]
    NoReply(#[from] PeerRequestError),
    #[error(transparent)]
    Codec(#[from] EnvelopeError),
    /// Usually a rejection, because the peer runs an older build or this node was removed.
    #[error("unexpected reply: {0:?}")]
    Unexpected(Box<PeerReply>),
}

/// The result of a fan-out for each node.
pub type NodeReplies<T> = Vec<(NodeId, Result<T, RpcError>)>;

/// Decodes the reply to an `R`.
pub fn decode_reply<R: Rpc>(bytes: &[u8]) -> Result<R::Reply, RpcError> {
    R::extract_reply(PeerReply::decode(bytes)?).map_err(RpcError::Unexpected)
}

/// Returns the replies that arrived, and logs `message` at debug level for each node that failed.
pub fn skip_failures<T>(replies: NodeReplies<T>, message: &str) -> Vec<T> {
    let reply_or_log = |(node, reply): (NodeId, Result<T, RpcError>)| {
        reply.inspect_err(|error| tracing::debug!(%node, %error, "{message}")).ok()
    };
    replies.into_iter().filter_map(reply_or_log).collect()
}

impl ClusterClient {
    /// Sends a typed request to a peer and waits for its reply.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the reply. The request may have been sent.
    pub async fn rpc<R: Rpc>(
        &self,
        node: NodeId,
        class: TrafficClass,
        request: R,
        deadline: Instant,
    ) -> Result<R::Reply, RpcError> {
        let body = request.into_request().encode()?;
        decode_reply::<R>(&self.request(node, class, body, deadline).await?)
    }

    /// Sends a request to `nodes` concurrently, and returns their results in the same order. If this node is
    /// among them, `local` computes its reply, and `timeout` does not apply to it.
    pub async fn fan_out<R: Rpc, F: Future<Output = R::Reply>>(
        &self,
        nodes: Vec<NodeId>,
        class: TrafficClass,
        request: R,
        timeout: Duration,
        local: impl Fn() -> F,
    ) -> NodeReplies<R::Reply> {
        let (this_node, body, local) = (self.view().this_node, &request.into_request().encode(), &local);
        let replies = join_all(nodes.iter().copied().map(|node| async move {
            if node == this_node {
                return Ok(local().await);
            }
            decode_reply::<R>(&self.request(node, class, body.clone()?, Instant::now() + timeout).await?)
        }));
        let replies = replies.await;
        nodes.into_iter().zip(replies).collect()
    }

    /// Sends an encoded request to a peer and waits for the encoded reply.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the reply. The request may have been sent.
    pub async fn request(
        &self,
        node: NodeId,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, PeerRequestError> {
        // Boxed to keep the future of every call small, whether it is forwarded or not.
        match Box::pin(self.handle.peers().request(node, class, body, deadline.into_std())).await {
            // A node that has just started sends an empty reply, and has executed nothing.
            Ok(reply) if reply.is_empty() => Err(PeerRequestError::NotSent("the peer is starting".into())),
            Ok(reply) => Ok(reply),
            Err(PeerError::Transport(TransportError::Overloaded { .. })) => Err(PeerRequestError::Overloaded),
            Err(error) if error.delivery() == Delivery::NotSent => {
                Err(PeerRequestError::NotSent(error.to_string()))
            }
            Err(error) => Err(PeerRequestError::Unknown(error.to_string())),
        }
    }

    /// Opens a bidirectional byte stream to a peer, for a call with streamed bodies. On error, the peer has
    /// received nothing.
    pub async fn tunnel(&self, node: NodeId, deadline: Instant) -> Result<Tunnel, PeerRequestError> {
        let result = Box::pin(self.handle.peers().tunnel(node, deadline.into_std())).await;
        result.map_err(|error| match error {
            PeerError::Transport(TransportError::Overloaded { .. }) => PeerRequestError::Overloaded,
            error => PeerRequestError::NotSent(error.to_string()),
        })
    }
}
