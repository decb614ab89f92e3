//! Warns about workloads that are near their per-shard state limit (`state_bytes`), before their writes are
//! rejected.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::cluster::peers::skip_failures;
use shardloom::guests;
use shardloom::view::View;
use shardloom_protocol::peer::{FullestShard, rpc};
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Fraction of the limit at which `status` warns.
const WARNING_THRESHOLD: f64 = 0.8;
/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the fraction of the state limit that is in use.
pub fn used_fraction(fullest: &FullestShard) -> f64 {
    fullest.bytes as f64 / fullest.bytes_max.max(1) as f64
}

/// Returns the fullest shard of each workload that has state, among the shards that this node serves.
pub fn local_fullest(server: &NodeServer) -> Vec<FullestShard> {
    let view = server.cluster.view();
    let owned_shards = view.map.shards().filter(|shard| view.map.owner(*shard) == Some(view.this_node));
    let states = owned_shards.filter_map(|shard| {
        Some((shard, server.cluster.state(shard, server.cluster.serving_epoch(shard)?)?))
    });
    fullest_per_workload(states.flat_map(|(shard, state)| {
        let view = &view;
        state.namespaces().into_iter().filter_map(move |workload| {
            let bytes_max =
                guests::limits(&view.workloads.get(&workload)?.on_shard(shard).spec.limits).state_bytes;
            let bytes = match view.workloads[&workload].spec.history_seconds {
                Some(_) => server.router.state_handle(shard, &workload)?.view.bytes_without_history(),
                None => state.bytes(&workload),
            };
            Some(FullestShard { shard, bytes, bytes_max, workload })
        })
    }))
}

/// Collects state limit warnings from all live nodes.
pub async fn collect_warnings(server: &NodeServer, view: &View) -> Vec<String> {
    let (nodes, local) = (view.live_nodes().collect(), || async { local_fullest(server) });
    let replies =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::FullestShards, REPLY_TIMEOUT, local).await;
    let replies = skip_failures(replies, "failed to get state usage from node");
    let near_limit_shards = fullest_per_workload(replies.into_iter().flatten())
        .into_iter()
        .filter(|usage| used_fraction(usage) >= WARNING_THRESHOLD);
    near_limit_shards
        .map(|usage| {
            let (percent, FullestShard { workload, shard, bytes_max, .. }) =
                (used_fraction(&usage) * 100.0, usage);
            format!(
                "{workload} uses {percent:.0}% of its {bytes_max}-byte state limit on shard {shard}. At the \
                 limit, its writes to that shard are rejected: redeploy it with a higher --limit state_bytes. \
                 The percentage includes retained events and stored replies, which the limit excludes. In object \
                 scope, see `shardloom objects {workload} --largest`"
            )
        })
        .collect()
}

fn fullest_per_workload(usages: impl Iterator<Item = FullestShard>) -> Vec<FullestShard> {
    let mut fullest = BTreeMap::new();
    for usage in usages {
        if fullest.get(&usage.workload).is_none_or(|existing| used_fraction(existing) < used_fraction(&usage))
        {
            fullest.insert(usage.workload.clone(), usage);
        }
    }
    fullest.into_values().collect()
}
