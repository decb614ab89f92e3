//! Checks that a live node could still own shards if a workload required certain labels.

use shardloom_api::nodes::NodeState;
use shardloom_control::Labels;

use crate::problem::{Code, Problem};
use crate::view::View;

/// Checks that some live node has `labels` and all the labels that other workloads require.
pub fn check_satisfiable(view: &View, name: &str, labels: &Labels) -> Result<(), Problem> {
    if labels.is_empty() {
        return Ok(());
    }
    let other_workloads = view.required_labels.iter().filter(|(workload, _)| *workload != name);
    let required_labels: Vec<(&String, &String)> =
        other_workloads.flat_map(|(_, labels)| labels).chain(labels.iter()).collect();
    let mut live = view.members.values().filter(|member| matches!(member.state, NodeState::Live));
    if live.any(|member| required_labels.iter().all(|(key, value)| member.labels.get(*key) == Some(*value))) {
        return Ok(());
    }
    let label_texts: Vec<String> =
        required_labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let detail = format!(
        "cannot deploy {name}: no live node has {}. This includes any labels that other workloads require, \
         because all workloads run on the same nodes. Start a node with `--label KEY=VALUE` for each label \
         (`shardloom nodes` lists labels)",
        label_texts.join(" and ")
    );
    Err(Problem::new(Code::Refused, detail))
}
