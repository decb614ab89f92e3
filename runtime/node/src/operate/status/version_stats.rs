//! Per-version call statistics of a workload, summed over all nodes since the last activation.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use shardloom_protocol::peer::{PeerReply, PeerRequest, VersionCount};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;
use crate::view::{View, Workload};

/// Timeout for a node's reply. A node that does not reply in time is reported as missing.
const REPLY_WAIT_MAX: Duration = Duration::from_millis(500);

/// Call counts summed over all nodes.
#[derive(Debug, Default)]
pub struct VersionStats {
    /// Counts by version.
    pub counts: BTreeMap<u64, VersionCount>,
    /// Live nodes that did not reply.
    pub missing: Vec<NodeId>,
}

/// Collects a workload's call counts from all live nodes.
pub async fn collect(server: &NodeServer, view: &View, workload: &Workload) -> VersionStats {
    let requests =
        view.live_nodes().map(|node| async move { (node, fetch(server, view, node, &workload.name).await) });
    let mut stats = VersionStats::default();
    for (node, counts) in join_all(requests).await {
        let Some(counts) = counts else {
            stats.missing.push(node);
            continue;
        };
        // A node that has had no call since the last activation still reports the previous one.
        for count in counts.into_iter().filter(|count| count.activation == workload.activation) {
            match stats.counts.get_mut(&count.version) {
                Some(sum) => add(sum, &count),
                None => drop(stats.counts.insert(count.version, count)),
            }
        }
    }
    stats
}

fn add(sum: &mut VersionCount, count: &VersionCount) {
    sum.calls = sum.calls.saturating_add(count.calls);
    sum.errors = sum.errors.saturating_add(count.errors);
    for (sum, count) in sum.latencies.iter_mut().zip(&count.latencies) {
        *sum = sum.saturating_add(*count);
    }
}

async fn fetch(server: &NodeServer, view: &View, node: NodeId, name: &str) -> Option<Vec<VersionCount>> {
    if node == view.this_node {
        return Some(server.router.version_counts.read(name));
    }
    let request = PeerRequest::VersionCounts(name.to_owned()).encode().ok()?;
    let deadline = Instant::now() + REPLY_WAIT_MAX;
    let reply = server.cluster.request(node, TrafficClass::Control, request, deadline).await;
    match reply.map(|bytes| PeerReply::decode(&bytes)) {
        Ok(Ok(PeerReply::VersionCounts(counts))) => Some(counts),
        other => {
            tracing::debug!(%node, ?other, "failed to get per-version call counts from node");
            None
        }
    }
}
