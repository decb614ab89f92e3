//! The handler for messages from peers, which is the only part that the layer above provides.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use shardloom_sharding::ids::NodeId;

use crate::class::TrafficClass;
use crate::tunnel::Tunnel;

/// A message from a peer.
#[derive(Debug, Clone)]
pub struct IncomingMessage {
    /// The node named by the sender's certificate. `None` for a joining node, which has no certificate and
    /// may only use [`TrafficClass::Join`].
    pub from: Option<NodeId>,
    /// The sender's address.
    pub address: SocketAddr,
    pub class: TrafficClass,
    /// The time at which the sender stops waiting and the handler's future is dropped.
    pub deadline: Instant,
    pub body: Bytes,
}

/// Handles messages from peers.
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles a request. Requests run concurrently and in any order, up to the class's limit.
    ///
    /// The future is first polled by the task that reads the stream. So a handler that can reply immediately
    /// needs no task, and one that computes for long before its first await delays the stream. See
    /// [`PeerNet::share_threads`](crate::PeerNet::share_threads) for an exception.
    ///
    /// # Cancel safety
    /// The future is dropped when the deadline passes, and for [`TrafficClass::Requests`] also when the
    /// caller stops waiting. Losing the connection does not stop it.
    fn handle(&self, incoming: IncomingMessage) -> BoxFuture<'static, Bytes>;

    /// Handles a one-way message. Messages from one peer and class arrive one at a time, in the order sent.
    /// The stream is not read until the future completes, so the handler should only enqueue the message.
    fn deliver(&self, incoming: IncomingMessage) -> BoxFuture<'static, ()>;

    /// Serves a tunnel that a peer has opened, until it ends. The default implementation closes it.
    fn tunnel(&self, _from: NodeId, _tunnel: Tunnel) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}
