//! Warns about load or state that is concentrated on one shard or node. Every role can read these warnings,
//! so they name no keys.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::view::View;
use shardloom_protocol::load::SummaryRequest;
use shardloom_sharding::ids::NodeId;

use crate::admin::load::{self, ClusterLoad};
use crate::server::NodeServer;

/// Timeout for a node's reply. `status` does not warn about skew if a node is missing.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// The CPU time in milliseconds per second below which load is not worth spreading: a quarter of a core.
const COST_MIN: f64 = 250.0;
/// The size below which a workload's state is not worth spreading.
const STATE_BYTES_MIN: u64 = 1 << 20;
/// One shard is skewed if it has more than this part of the total.
const SHARD_SHARE_MAX: f64 = 0.5;
/// With fewer shards than this, an even distribution can exceed that part by chance.
const SHARDS_MIN: u32 = 8;
/// A node is skewed if it has more than this multiple of its fair share of the load.
const NODE_RATIO_MAX: f64 = 1.5;

pub async fn collect_warnings(server: &NodeServer, view: &View) -> Vec<String> {
    let request = SummaryRequest { shards_max: 1, ..SummaryRequest::default() };
    let load = load::collect(server, view, &request, REPLY_TIMEOUT).await;
    if !load.missing_nodes.is_empty() || view.shard_count() < SHARDS_MIN {
        return Vec::new();
    }
    let capacities = view.members.iter().map(|(node, member)| (*node, member.capacity)).collect();
    let node_warning = || hot_node(&load, &capacities).filter(|_| view.weigher.is_none());
    // The built-in function spreads keys evenly. A full shard then means one large key, which may be
    // intended.
    let has_function =
        |name: &str| view.workloads.get(name).is_some_and(|workload| workload.spec.shard_function.is_some());
    hot_shard(&load).or_else(node_warning).into_iter().chain(full_shards(&load, has_function)).collect()
}

fn total_cost(load: &ClusterLoad) -> f64 {
    load.nodes.values().map(|rates| rates.cost()).sum()
}

// The texts contain no figures, so that they stay the same while the condition lasts.

fn hot_shard(load: &ClusterLoad) -> Option<String> {
    let busiest = load.shards.first()?;
    let (shard, cost) = (busiest.shard, busiest.rates.cost());
    (cost >= COST_MIN && cost > SHARD_SHARE_MAX * total_cost(load)).then(|| {
        format!(
            "shard {shard} has more than half of the cluster's load, and one shard cannot be spread over \
             several nodes. Find its busiest keys with `shardloom top --shard {shard}`"
        )
    })
}

fn hot_node(load: &ClusterLoad, capacities: &BTreeMap<NodeId, u32>) -> Option<String> {
    let capacity = |node: &NodeId| f64::from(capacities.get(node).copied().unwrap_or(0));
    let cost_per_capacity = total_cost(load) / load.nodes.keys().map(capacity).sum::<f64>();
    let (node, _) = load.nodes.iter().find(|(node, rates)| {
        rates.cost() >= COST_MIN && rates.cost() > NODE_RATIO_MAX * cost_per_capacity * capacity(node)
    })?;
    Some(format!(
        "node {node} has more than {NODE_RATIO_MAX} times its share of the load. Show the load with \
         `shardloom top`, and balance it with `shardloom weigher set --built-in by-load`"
    ))
}

fn full_shards(load: &ClusterLoad, has_function: impl Fn(&str) -> bool) -> Vec<String> {
    let skewed = load.workloads.values().filter(|(total, fullest)| {
        fullest.bytes >= STATE_BYTES_MIN
            && fullest.bytes as f64 > SHARD_SHARE_MAX * total.state_bytes as f64
            && has_function(&total.name)
    });
    skewed
        .map(|(total, fullest)| {
            let (name, shard) = (&total.name, fullest.shard);
            format!(
                "the shard function of {name} puts more than half of its state on shard {shard}, counting \
                 retained events. Show the sizes with `shardloom top {name}`. To spread the state, restore a \
                 backup under another function"
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::load::{LoadRates, ShardReport, ShardSize, WorkloadReport};
    use shardloom_sharding::ids::ShardId;

    use super::*;

    fn load(node_costs: [f64; 3], shard_cost: f64) -> ClusterLoad {
        let rates = |cpu_ms_per_second| LoadRates { cpu_ms_per_second, ..LoadRates::default() };
        let shard = ShardReport {
            shard: ShardId(7),
            rates: rates(shard_cost),
            queue_depth: 0,
            state_bytes: 0,
            workloads: Vec::new(),
        };
        let nodes = (1..).map(NodeId).zip(node_costs.map(rates)).collect();
        ClusterLoad { nodes, shards: vec![shard], ..ClusterLoad::default() }
    }

    #[test]
    fn shard_warning_needs_heavy_load_and_skew() {
        assert!(hot_shard(&load([600.0, 100.0, 100.0], 500.0)).unwrap().contains("--shard 7"));
        assert_eq!(hot_shard(&load([600.0, 600.0, 600.0], 500.0)), None);
        assert_eq!(hot_shard(&load([60.0, 0.0, 0.0], 60.0)), None);
    }

    #[test]
    fn node_warning_respects_capacity() {
        let capacities = |first| (1..).map(NodeId).zip([first, 100, 100]).collect();
        let skewed = load([900.0, 300.0, 300.0], 10.0);
        assert!(hot_node(&skewed, &capacities(100)).unwrap().contains(&NodeId(1).to_string()));
        assert_eq!(hot_node(&skewed, &capacities(300)), None);
        assert_eq!(hot_node(&load([90.0, 0.0, 0.0], 10.0), &capacities(100)), None);
    }

    #[test]
    fn state_warning_needs_custom_function() {
        let warnings = |fullest_mib: u64, has_function| {
            let total =
                WorkloadReport { name: "w".into(), state_bytes: 10 << 20, ..WorkloadReport::default() };
            let workloads =
                [("w".into(), (total, ShardSize { shard: ShardId(2), bytes: fullest_mib << 20 }))];
            full_shards(&ClusterLoad { workloads: workloads.into(), ..ClusterLoad::default() }, |_| {
                has_function
            })
        };
        assert_eq!(
            [warnings(6, true), warnings(4, true), warnings(6, false)].map(|list| list.len()),
            [1, 0, 0]
        );
    }
}
