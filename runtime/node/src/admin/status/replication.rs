//! Warnings about problems that do not heal on their own: moves that were aborted repeatedly, and replicas
//! that keep lagging. All live nodes are queried, because only the leader knows about the moves, and only the
//! owners know about the replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::cluster::peers::skip_failures;
use shardloom::view::View;
use shardloom_control::Setting;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::leader::StalledMove;
use shardloom_sharding::protocol::node::LaggingNode;
use shardloom_transport::TrafficClass;
use tokio::time::timeout;

use crate::server::NodeServer;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of shards listed in a warning. The rest are only counted.
const LISTED_MAX: usize = 8;

/// Collects replication warnings from all live nodes.
pub async fn collect_warnings(server: &NodeServer, view: &View) -> Vec<String> {
    // The task that reports this also writes to disk. A stalled disk must not block `status` for the operator
    // who is diagnosing it.
    let local = || async { timeout(REPLY_TIMEOUT, server.cluster.healing()).await.unwrap_or_default() };
    let nodes = view.live_nodes().collect();
    let replies =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::Healing, REPLY_TIMEOUT, local).await;
    let (mut warnings, mut laggards) = (Vec::new(), BTreeMap::new());
    for report in skip_failures(replies, "failed to get replication status from node") {
        warnings.extend(report.failing_moves.iter().map(format_stalled_move));
        report.laggards.into_iter().for_each(|lagging| merge(&mut laggards, lagging));
    }
    warnings.extend(laggards.values().map(|lagging| format_lagging_replica(view, lagging)));
    warnings
}

fn merge(laggards: &mut BTreeMap<NodeId, LaggingNode>, lagging_node: LaggingNode) {
    match laggards.get_mut(&lagging_node.node) {
        None => drop(laggards.insert(lagging_node.node, lagging_node)),
        Some(existing) => {
            existing.shards += lagging_node.shards;
            existing.sample.extend(lagging_node.sample);
            existing.lag_entries_max = existing.lag_entries_max.max(lagging_node.lag_entries_max);
        }
    }
}

fn format_stalled_move(stalled_move: &StalledMove) -> String {
    let StalledMove { shard, to, gains, reason, stalls, retry_in } = stalled_move;
    let action = match gains.is_empty() {
        true => format!("transferring ownership to node {to}"),
        false => {
            format!("adding a replica on {}", join_list(gains.iter().map(|node| format!("node {node}"))))
        }
    };
    let next = match retry_in.as_secs() {
        0 => "retrying now".to_owned(),
        seconds => format!("retrying in {seconds} s"),
    };
    format!(
        "shard {shard}: {action} ({reason}) has stalled {stalls} times; {next}. Check the logs, connectivity \
         and disk load of the nodes involved. `shardloom why {shard}` shows the shard's placement"
    )
}

fn format_lagging_replica(view: &View, lagging_node: &LaggingNode) -> String {
    let LaggingNode { node, shards, sample, lag_entries_max } = lagging_node;
    let mut listed_shards: Vec<ShardId> = sample.clone();
    listed_shards.sort_unstable();
    listed_shards.truncate(LISTED_MAX);
    let suffix = if *shards as usize > listed_shards.len() { " and others" } else { "" };
    let advice = match view.is_live(*node) {
        true => "The node is still renewing its lease: check its log, its connection to the shard \
             owners and its disk load"
            .to_owned(),
        false => format!(
            "The node is unreachable: restart it, or its replicas will be rebuilt elsewhere once it has \
             been unreachable for {} (replica_grace)",
            format_grace(view)
        ),
    };
    format!(
        "replication to node {node} is stalled on {shards} shard(s) ({}{suffix}), and is up to \
         {lag_entries_max} entries behind. These shards have one fewer replica until it catches up. \
         {advice}",
        join_list(listed_shards.iter().map(ShardId::to_string))
    )
}

fn format_grace(view: &View) -> String {
    Setting::ReplicaGrace.format_value(view.settings.value(Setting::ReplicaGrace))
}

fn join_list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<String>>().join(", ")
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::plan::Reason;

    use super::*;

    #[test]
    fn stalled_move_warning_has_details() {
        let (to, new_replicas) = (NodeId(1), vec![NodeId(4)]);
        let stalled_move = StalledMove {
            shard: ShardId(7),
            to,
            gains: new_replicas,
            reason: Reason::NodeDrains(NodeId(2)),
            stalls: 3,
            retry_in: Duration::from_secs(40),
        };
        let warning = format_stalled_move(&stalled_move);
        for part in [
            "shard 7: adding a replica on node 0000000000000004",
            "node 0000000000000002 is draining",
            "stalled 3 times",
            "retrying in 40 s",
            "shardloom why 7",
        ] {
            assert!(warning.contains(part), "no {part:?} in {warning}");
        }
    }

    #[test]
    fn merges_lag_reports_from_owners() {
        let mut laggards = BTreeMap::new();
        let report = |shard, lag_entries_max| LaggingNode {
            node: NodeId(3),
            shards: 1,
            sample: vec![ShardId(shard)],
            lag_entries_max,
        };
        merge(&mut laggards, report(9, 4));
        merge(&mut laggards, report(2, 7));
        let merged_report = &laggards[&NodeId(3)];
        assert_eq!(
            (merged_report.shards, merged_report.lag_entries_max, merged_report.sample.len()),
            (2, 7, 2)
        );
    }
}
