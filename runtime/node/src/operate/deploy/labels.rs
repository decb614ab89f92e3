//! Checks that a live node could still own shards if a workload required certain labels.

use shardloom_api::nodes::NodeState;
use shardloom_control::Labels;
use shardloom_protocol::layout::PoolLayout;

use crate::problem::{Code, Problem};
use crate::view::View;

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
