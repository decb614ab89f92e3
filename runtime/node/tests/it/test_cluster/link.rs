//! Fault injection for the requests that other servers send to a node. Consensus and replication are
//! unaffected.

use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, pending, ready};
use shardloom_cluster::service::PeerServer;
use shardloom_node::server::NodeServer;
use shardloom_protocol::peer::PeerRequest;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Tunnel;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// The behaviour of a node towards peer requests. Streamed calls always pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Up,
    /// Requests are not executed, and the sender is informed of that.
    Cut,
    /// Requests are executed, but their replies are corrupted.
    RepliesLost,
    /// Requests are executed, but get no reply.
    Mute,
    /// As `Mute`, for the requests of one node.
    MuteTo(NodeId),
    /// The next forwarded call is delayed, and its sender gets a corrupt reply. The link is then up again.
    DelayNext,
    /// As `DelayNext`, but the sender gets no reply.
    DelayNextSilently,
}

/// A server behind a fault-injecting [`Link`].
pub(super) struct LinkedServer {
    /// Weak to avoid a cycle: the cluster owns this struct, and the server owns the cluster.
    server: Weak<NodeServer>,
    runtime: Handle,
    pub(super) link: Mutex<Link>,
    /// The delayed call and its sender.
    pub(super) delayed: Mutex<Option<(NodeId, Bytes)>>,
}

impl LinkedServer {
    /// Wraps `server`, which will handle requests on the current runtime.
    pub(super) fn new(server: Arc<NodeServer>) -> LinkedServer {
        LinkedServer {
            server: Arc::downgrade(&server),
            runtime: Handle::current(),
            link: Mutex::new(Link::Up),
            delayed: Mutex::default(),
        }
    }

    /// Runs `work` on the server's runtime. Dropping the returned future cancels it.
    fn run<T, F>(&self, work: impl FnOnce(Arc<NodeServer>) -> F) -> BoxFuture<'static, T>
    where
        T: Default + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let mut task = JoinSet::new();
        if let Some(server) = self.server.upgrade() {
            task.spawn_on(work(server), &self.runtime);
        }
        async move { task.join_next().await.and_then(Result::ok).unwrap_or_default() }.boxed()
    }
}

impl PeerServer for LinkedServer {
    fn handle_request(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Bytes> {
        let mut current = self.link.lock().unwrap();
        let link = *current;
        let is_call = || PeerRequest::decode(&body).is_ok_and(|request| request.limit().is_some());
        if matches!(link, Link::DelayNext | Link::DelayNextSilently) && is_call() {
            *current = Link::Up;
            *self.delayed.lock().unwrap() = Some((from, body));
            return match link {
                Link::DelayNext => ready(Bytes::from_static(b"?")).boxed(),
                _ => pending().boxed(),
            };
        }
        self.run(|server| async move {
            if link == Link::Cut {
                // A node that has only just started sends an empty reply.
                return Bytes::new();
            }
            let reply = server.handle_peer(from, body).await;
            match link {
                Link::RepliesLost => reply.slice(..1),
                Link::Mute => pending().await,
                Link::MuteTo(node) if node == from => pending().await,
                Link::Up | Link::Cut | Link::MuteTo(_) | Link::DelayNext | Link::DelayNextSilently => reply,
            }
        })
    }

    fn tunnel(&self, from: NodeId, tunnel: Tunnel) -> BoxFuture<'static, ()> {
        self.run(|server| async move { server.handle_tunnel(from, tunnel).await })
    }
}
