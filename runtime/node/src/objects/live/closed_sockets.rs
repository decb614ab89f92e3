//! Detects closed [WebSockets](shardloom_objects::sockets) and reports them to the object's owner (rule 43).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use shardloom_objects::sockets::{self, CLOSES_PER_BATCH_MAX};
use shardloom_objects::timer_scheduler::WorkloadShard;
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::live::{CloseFrame, ClosedSockets, ObjectName, SocketId};
use shardloom_protocol::operation::Operation;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::NodeId;

use super::request::request;
use crate::objects::internal_call;
use crate::server::NodeServer;

/// Notifies the owner that a socket on this node has closed. If that fails, the owner detects it by itself.
pub async fn notify_closed(
    server: &NodeServer,
    ObjectName { workload, key }: ObjectName,
    socket: SocketId,
    frame: Option<&CloseFrame>,
) {
    let headers = Vec::from_iter(frame.map(sockets::close_header));
    let request = GuestRequest { key, method: String::new(), headers, body: Bytes::new(), http: None };
    let timeout = Duration::from_millis(server.timings.call_default_ms);
    let operation = Operation::SocketsClosed(Arc::new(ClosedSockets::Noticed(socket)));
    if let Err(problem) = internal_call::send(server, &workload, request, operation, timeout).await {
        tracing::debug!(%socket, problem.detail, "failed to notify the owner of a closed WebSocket");
    }
}

/// Asks the nodes that hold a key's sockets which of them have closed. Returns `None` if the socket rows
/// cannot be read.
pub async fn find_closed(server: &NodeServer, location: &WorkloadShard, key: &str) -> Option<ClosedSockets> {
    let handle = server.router.state_handle(location.shard, &location.workload)?;
    let mut by_node: BTreeMap<NodeId, Vec<SocketId>> = BTreeMap::new();
    for (socket, node) in sockets::list_watched(&*handle.view, key).ok()? {
        by_node.entry(node).or_default().push(socket);
    }
    let closed_per_node =
        join_all(by_node.into_iter().map(|(node, sockets)| closed_on_node(server, node, sockets))).await;
    Some(ClosedSockets::Found(closed_per_node.into_iter().flatten().take(CLOSES_PER_BATCH_MAX).collect()))
}

/// Returns the subset of `sockets` that are closed on this node.
pub fn closed_locally(server: &NodeServer, mut sockets: Vec<SocketId>) -> Vec<SocketId> {
    let open = server.subscriptions.sockets();
    sockets.retain(|socket| !open.contains(socket));
    sockets
}

async fn closed_on_node(server: &NodeServer, node: NodeId, sockets: Vec<SocketId>) -> Vec<SocketId> {
    let view = server.cluster.view();
    if node == view.this_node {
        return closed_locally(server, sockets);
    }
    // Sockets on a non-member are closed. This happens after a restore from a backup.
    if !view.members.contains_key(&node) {
        return sockets;
    }
    match request(server, node, rpc::Sockets(sockets.clone())).await {
        Some(closed) => closed,
        None if server.cluster.view().is_live(node) => Vec::new(),
        // The node does not respond, and the leader cannot reach it either.
        None => sockets,
    }
}
