//! Requests and streams to the servers of other nodes.

use bytes::Bytes;
use shardloom_cluster::nodes::peers::PeerError;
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

impl ClusterClient {
    /// Sends one request to a peer and waits for its reply.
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
