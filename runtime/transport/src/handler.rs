//! What a node does with messages from its peers: the only part that the layer above provides.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use shardloom_sharding::ids::NodeId;

use crate::class::Class;
use crate::tunnel::Tunnel;

/// A message from a peer.
#[derive(Debug, Clone)]
pub struct Incoming {
    /// The node that its certificate names. None for a joining node, which has no certificate and may use
    /// [`Class::Join`] only.
    pub from: Option<NodeId>,
    /// Where it came from.
    pub address: SocketAddr,
    /// Its class.
    pub class: Class,
    /// When the sender stops waiting. The handler's future is dropped then.
    pub deadline: Instant,
    /// What it says.
    pub body: Bytes,
}

/// Handles messages from peers.
pub trait Handler: Send + Sync + 'static {
    /// Answers a request. Requests run at the same time, in any order, at most as many as the class allows.
    ///
    /// The task that reads the stream polls the future first. So a handler that can answer at once needs no
    /// task, and one that computes for long before its first wait delays the stream. But see
    /// [`PeerNet::share_threads`](crate::PeerNet::share_threads).
    ///
    /// # Cancel safety
    /// The future is dropped when the deadline passes, and for [`Class::Requests`] also when the caller stops
    /// waiting. Losing the connection does not stop it.
    fn handle(&self, incoming: Incoming) -> BoxFuture<'static, Bytes>;

    /// Takes a one-way message. Messages of one peer and class arrive one at a time, in the order in which
    /// they were sent. The stream is not read further until this one is done, so the handler should only put
    /// the message into a queue.
    fn deliver(&self, incoming: Incoming) -> BoxFuture<'static, ()>;

    /// Serves a tunnel that a peer has opened, to its end. Who serves none closes them.
    fn tunnel(&self, _from: NodeId, _tunnel: Tunnel) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}
