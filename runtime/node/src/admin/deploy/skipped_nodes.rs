//! Members that count as unreachable, and so do not validate a deploy.

use std::sync::Arc;
use std::time::Duration;

use shardloom::view::View;
use shardloom_api::nodes::NodeState;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// The delay that a node that is down adds to a deploy. It covers two lease renewals.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// A few lease renewals. A node that still counts as unreachable then is stalled.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the view once it shows every responding member as live. A node is ready a moment before the others
/// learn of its lease.
pub(super) async fn await_returning(server: &NodeServer) -> Arc<View> {
    let view = server.cluster.view();
    let unreachable = Vec::from_iter(admitted(&view).filter(|node| !view.is_live(*node)));
    if unreachable.is_empty() {
        return view;
    }
    let probe_deadline = Instant::now() + PROBE_TIMEOUT;
    let local = || async { Default::default() };
    let replies = server
        .cluster
        .fan_out(unreachable, TrafficClass::Control, rpc::MissingComponents, PROBE_TIMEOUT, local)
        .await;
    // A probe fails at once while this node waits to dial again, even if the peer is back.
    server
        .cluster
        .view_when(|view| replies.iter().all(|(node, _)| view.is_live(*node)), probe_deadline)
        .await;
    let has_all = |view: &View| replies.iter().all(|(node, reply)| reply.is_err() || view.is_live(*node));
    server.cluster.view_when(has_all, Instant::now() + RETURN_TIMEOUT).await
}

pub(super) fn note(view: &View, confirmed_by: &[NodeId]) -> Option<String> {
    let skipped = Vec::from_iter(
        admitted(view).filter(|node| !confirmed_by.contains(node)).map(|node| node.to_string()),
    );
    (!skipped.is_empty()).then(|| {
        format!("unreachable node(s) {} will compile this version when they return", skipped.join(", "))
    })
}

fn admitted(view: &View) -> impl Iterator<Item = NodeId> {
    view.members.iter().filter(|(_, member)| member.state != NodeState::Pending).map(|(node, _)| *node)
}
