//! Checks that a live node could still own shards if a workload required certain labels.

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::nodes::NodeState;
use shardloom_control::Labels;
use shardloom_protocol::layout::PoolLayout;
use shardloom_sharding::ids::ShardId;

/// Checks that in each of a workload's pools, some live node has `labels` and all the labels that the pool's
/// other workloads require.
pub fn check_satisfiable(
    view: &View,
    name: &str,
    layout: &PoolLayout,
    labels: &Labels,
) -> Result<(), Problem> {
    for (pool_name, pool) in view.pools.iter().filter(|(pool, _)| !labels.is_empty() && layout.may_use(pool))
    {
        let shares_pool = |other: &String| {
            other != name
                && view.workloads.get(other).is_some_and(|other| other.spec.pools.may_use(pool_name))
        };
        let others = view.required_labels.iter().filter(|(workload, _)| shares_pool(workload));
        let required =
            Vec::from_iter(others.flat_map(|(_, labels)| labels).chain(labels).chain(&pool.labels));
        let mut live = view.members.values().filter(|member| matches!(member.state, NodeState::Live));
        if !live.any(|member| required.iter().all(|(key, value)| member.labels.get(*key) == Some(*value))) {
            let detail = format!(
                "cannot deploy {name}: no live node has {}. This includes any labels that pool {pool_name} and its \
                 other workloads require. Start a node with `--label KEY=VALUE` for each label (`shardloom nodes` \
                 lists labels)",
                Vec::from_iter(required.iter().map(|(key, value)| format!("{key}={value}"))).join(" and ")
            );
            return Err(Problem::new(Code::Refused, detail));
        }
    }
    Ok(())
}

/// Checks that shards which are about to receive a workload's data are only on the nodes of their pools.
pub fn check_in_pools(view: &View, shards: impl IntoIterator<Item = ShardId>) -> Result<(), Problem> {
    for shard in shards {
        if let Some(node) = view.replica_outside_pool(shard) {
            let detail = format!(
                "shard {shard} of pool {} is still on node {node}, which lacks the pool's labels. Correct the labels, \
                 or add a node that has them",
                view.pool_name(shard)
            );
            return Err(Problem::new(Code::Refused, detail));
        }
    }
    Ok(())
}
