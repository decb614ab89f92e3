//! Collects a weigher's input from the owners of the shards.

use std::time::Duration;

use shardloom::cluster::peers::NodeReplies;
use shardloom::view::View;
use shardloom_host::{ShardLoad, WorkloadLoad};
use shardloom_protocol::load::{ShardReport, WorkloadReport};
use shardloom_protocol::peer::{self, rpc};
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Timeout for a node to report its loads. The shards of a node that does not reply keep their weights.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of workload reports in a weigher's input, which the shards share equally. It limits the memory
/// and fuel that a weigher needs to read its input.
const WORKLOAD_REPORTS_MAX: u32 = 40_000;

/// The load of each shard in order, and whether its owner reported it. An unreported shard has zero load.
pub type CollectedLoads = (Vec<ShardLoad>, Vec<bool>);

/// Collects the totals, which nodes of every build report.
pub async fn collect_totals(server: &NodeServer, view: &View) -> CollectedLoads {
    let (nodes, local) = (view.live_nodes().collect(), || async { server.load_reporter(view).loads() });
    let replies =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::Loads, REPLY_TIMEOUT, local).await;
    merge(view, replies, |load: peer::ShardLoad| ShardLoad {
        shard: load.shard.0,
        calls_per_second: load.calls_per_second,
        busy_ms_per_second: load.busy_ms_per_second,
        queue_depth: load.queue_depth,
        state_bytes: load.state_bytes,
        ..ShardLoad::default()
    })
}

/// Also collects the writes and the load of each workload. Requires format level 10.
pub async fn collect_reports(server: &NodeServer, view: &View) -> CollectedLoads {
    let workloads_max = (WORKLOAD_REPORTS_MAX / view.shard_count().max(1)).max(1);
    let (nodes, request) = (view.live_nodes().collect(), rpc::LoadReports { workloads_max });
    let local = || async { server.load_reporter(view).reports(workloads_max as usize) };
    let replies = server.cluster.fan_out(nodes, TrafficClass::Bulk, request, REPLY_TIMEOUT, local).await;
    let workload = |report: WorkloadReport| WorkloadLoad {
        name: report.name,
        reads_per_second: report.rates.reads_per_second,
        writes_per_second: report.rates.writes_per_second,
        cpu_ms_per_second: report.rates.cpu_ms_per_second,
        state_bytes: report.state_bytes,
    };
    merge(view, replies, |report: ShardReport| ShardLoad {
        shard: report.shard.0,
        calls_per_second: report.rates.calls_per_second(),
        writes_per_second: report.rates.writes_per_second,
        busy_ms_per_second: report.rates.cpu_ms_per_second,
        queue_depth: report.queue_depth,
        state_bytes: report.state_bytes,
        workloads: report.workloads.into_iter().map(workload).collect(),
        ..ShardLoad::default()
    })
}

/// Takes each shard's load from its owner's reply, and adds its pool and current weight.
fn merge<T>(view: &View, replies: NodeReplies<Vec<T>>, convert: impl Fn(T) -> ShardLoad) -> CollectedLoads {
    let idle_load = |shard: ShardId| {
        let weight = view.weights.as_ref().and_then(|weights| weights.get(shard.index()).copied());
        let pool = view.pools.of_shard(shard).map(|(name, _)| name.to_owned()).unwrap_or_default();
        ShardLoad { shard: shard.0, pool, weight: weight.unwrap_or(1), ..ShardLoad::default() }
    };
    let mut loads: Vec<ShardLoad> = view.map.shards().map(idle_load).collect();
    let mut reported_flags = vec![false; loads.len()];
    for (node, reply) in replies {
        let reply =
            reply.inspect_err(|error| tracing::warn!(%node, %error, "failed to get shard loads from node"));
        for load in reply.unwrap_or_default().into_iter().map(&convert) {
            let shard = ShardId(load.shard);
            // A lagging node may report a shard that it no longer owns.
            if let Some(row) = loads.get_mut(shard.index())
                && view.map.owner(shard) == Some(node)
            {
                *row = ShardLoad { pool: std::mem::take(&mut row.pool), weight: row.weight, ..load };
                reported_flags[shard.index()] = true;
            }
        }
    }
    (loads, reported_flags)
}
