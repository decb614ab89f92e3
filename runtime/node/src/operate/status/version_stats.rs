//! Per-version call statistics of a workload, summed over all nodes since the last activation.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom_protocol::peer::{VersionCount, rpc};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;
use crate::view::{View, Workload};

/// Timeout for a node's reply. A node that does not reply in time is reported as missing.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Call counts summed over all nodes.
#[derive(Debug, Default)]
pub struct VersionStats {
    /// Counts by version.
    pub counts: BTreeMap<u64, VersionCount>,
    /// The nodes that are unreachable or did not reply.
    pub missing: Vec<NodeId>,
}

/// Collects a workload's call counts from all live nodes.
pub async fn collect(server: &NodeServer, view: &View, workload: &Workload) -> VersionStats {
    let (nodes, request) = (view.live_nodes().collect(), rpc::VersionCounts(workload.name.clone()));
    let local = || async { server.router.version_counts.read(&workload.name) };
    let mut stats = VersionStats { missing: view.unreachable_nodes().collect(), ..VersionStats::default() };
    for (node, reply) in
        server.cluster.fan_out(nodes, TrafficClass::Control, request, REPLY_TIMEOUT, local).await
    {
        let counts = reply.unwrap_or_else(|error| {
            tracing::debug!(%node, %error, "failed to get per-version call counts from node");
            stats.missing.push(node);
            Vec::new()
        });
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
