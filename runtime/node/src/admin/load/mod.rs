//! Collects the busiest workloads, shards and keys from all nodes.

pub mod endpoints;

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::calls::load_reports::{add_workload, keep_busiest_keys, keep_busiest_shards};
use shardloom::view::View;
use shardloom_protocol::load::{
    KeyReport, LoadRates, ShardReport, ShardSize, SummaryRequest, WorkloadReport,
};
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// The load of the cluster, or of the part that a request selects.
#[derive(Debug, Default)]
pub struct ClusterLoad {
    /// The total of each owner that replied, without its gateways, which no plan can move.
    pub nodes: BTreeMap<NodeId, LoadRates>,
    /// Each workload's total, and its size on its fullest shard.
    pub workloads: BTreeMap<String, (WorkloadReport, ShardSize)>,
    /// Busiest first.
    pub shards: Vec<ShardReport>,
    /// Busiest first.
    pub keys: Vec<KeyReport>,
    /// The owners of selected shards that did not reply.
    pub missing_nodes: Vec<NodeId>,
}

/// Merges the summaries of the nodes that reply within `timeout`. A key belongs to one shard, so the busiest
/// keys of the cluster are among the busiest keys of its nodes.
pub async fn collect(
    server: &NodeServer,
    view: &View,
    request: &SummaryRequest,
    timeout: Duration,
) -> ClusterLoad {
    let is_owner = |node: &NodeId| match request.shard {
        Some(shard) => view.map.owner(shard) == Some(*node),
        None => view.map.owned(*node) > 0,
    };
    let is_gateway = |name: &str| view.workloads.get(name).is_some_and(|workload| workload.spec.is_gateway());
    let has_gateways = request.shard.is_none() && view.workloads.keys().any(|name| is_gateway(name));
    let nodes = view.live_nodes().filter(|node| has_gateways || is_owner(node)).collect();
    let (query, local) =
        (rpc::LoadSummary(request.clone()), || async { server.load_reporter(view).summary(request) });
    let mut load = ClusterLoad::default();
    for (node, reply) in server.cluster.fan_out(nodes, TrafficClass::Control, query, timeout, local).await {
        let Ok(summary) = reply else { continue };
        if is_owner(&node) {
            let on_shards = summary.workloads.iter().filter(|(workload, _)| !is_gateway(&workload.name));
            load.nodes.insert(node, on_shards.map(|(workload, _)| workload.rates).sum());
        }
        for (workload, fullest) in summary.workloads {
            add_workload(&mut load.workloads, workload, fullest);
        }
        load.shards.extend(summary.shards);
        load.keys.extend(summary.keys);
    }
    keep_busiest_shards(&mut load.shards, request.shards_max);
    keep_busiest_keys(&mut load.keys, request.keys_max);
    let owners = view.members.keys().copied().filter(is_owner);
    load.missing_nodes = owners.filter(|node| !load.nodes.contains_key(node)).collect();
    load
}
