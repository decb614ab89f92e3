//! Per-version call statistics of a workload, summed over all nodes since the last activation.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::view::{View, Workload};
use shardloom_api::workloads::MethodCalls;
use shardloom_control::level::METHOD_COUNTS;
use shardloom_protocol::peer::{MethodCount, VersionCount, rpc};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Timeout for a node's reply. A node that does not reply in time is reported as missing.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Call counts summed over all nodes.
#[derive(Debug, Default)]
pub struct VersionStats {
    /// Counts by version.
    pub counts: BTreeMap<u64, VersionCount>,
    /// Counts by version and method.
    pub methods: BTreeMap<u64, BTreeMap<String, MethodCalls>>,
    /// The nodes that are unreachable or did not reply.
    pub missing: Vec<NodeId>,
}

/// Collects a workload's call counts from all live nodes.
pub async fn collect(server: &NodeServer, view: &View, workload: &Workload) -> VersionStats {
    let (nodes, name) = (view.live_nodes().collect(), &workload.name);
    let (cluster, own_counts) = (&server.cluster, &server.router.version_counts);
    let replies: Vec<_> = if view.format_level >= METHOD_COUNTS {
        let (request, local) =
            (rpc::MethodCounts(name.clone()), || async { own_counts.read_with_methods(name) });
        cluster.fan_out(nodes, TrafficClass::Control, request, REPLY_TIMEOUT, local).await
    } else {
        let (request, local) = (rpc::VersionCounts(name.clone()), || async { own_counts.read(name) });
        let replies = cluster.fan_out(nodes, TrafficClass::Control, request, REPLY_TIMEOUT, local).await;
        let without_methods = |counts: Vec<_>| counts.into_iter().map(|count| (count, Vec::new())).collect();
        replies.into_iter().map(|(node, reply)| (node, reply.map(without_methods))).collect()
    };
    let mut stats = VersionStats { missing: view.unreachable_nodes().collect(), ..VersionStats::default() };
    for (node, reply) in replies {
        let counts = reply.unwrap_or_else(|error| {
            tracing::debug!(%node, %error, "failed to get per-version call counts from node");
            stats.missing.push(node);
            Vec::new()
        });
        // A node that has had no call since the last activation still reports the previous one.
        for (count, methods) in
            counts.into_iter().filter(|(count, _)| count.activation == workload.activation)
        {
            let sums = stats.methods.entry(count.version).or_default();
            for MethodCount { method, calls, errors } in methods {
                let sum = sums.entry(method.clone()).or_insert(MethodCalls { method, calls: 0, errors: 0 });
                sum.calls = sum.calls.saturating_add(calls);
                sum.errors = sum.errors.saturating_add(errors);
            }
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
