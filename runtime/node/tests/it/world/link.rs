//! What becomes of the requests that other servers send to a node. Agreement and replication go on beside.

use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, pending};
use shardloom::server::NodeServer;
use shardloom_cluster::service::PeerServer;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Tunnel;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// How a node answers the requests of its peers. Streamed calls always pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Up,
    /// It runs nothing, and the sender knows.
    Cut,
    /// Requests are carried out, and their replies cannot be read.
    RepliesLost,
    /// Requests are carried out, and their replies never come.
    Mute,
}

/// A server behind its link.
pub(super) struct Linked {
    /// The cluster keeps this, and the server keeps the cluster.
    server: Weak<NodeServer>,
    threads: Handle,
    pub(super) link: Mutex<Link>,
}

impl Linked {
    /// The server answers on the threads that this is called on.
    pub(super) fn to(server: Arc<NodeServer>) -> Linked {
        Linked { server: Arc::downgrade(&server), threads: Handle::current(), link: Mutex::new(Link::Up) }
    }

    /// Has the server work for as long as somebody waits for it.
    fn run<T, F>(&self, work: impl FnOnce(Arc<NodeServer>) -> F) -> BoxFuture<'static, T>
    where
        T: Default + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let mut task = JoinSet::new();
        if let Some(server) = self.server.upgrade() {
            task.spawn_on(work(server), &self.threads);
        }
        async move { task.join_next().await.and_then(Result::ok).unwrap_or_default() }.boxed()
    }
}

impl PeerServer for Linked {
    fn answer(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Bytes> {
        let link = *self.link.lock().unwrap();
        self.run(|server| async move {
            if link == Link::Cut {
                // What a node says that has only just started.
                return Bytes::new();
            }
            let reply = server.handle_peer(from, body).await;
            match link {
                Link::RepliesLost => reply.slice(..1),
                Link::Mute => pending().await,
                Link::Up | Link::Cut => reply,
            }
        })
    }

    fn tunnel(&self, from: NodeId, tunnel: Tunnel) -> BoxFuture<'static, ()> {
        self.run(|server| async move { server.handle_tunnel(from, tunnel).await })
    }
}
