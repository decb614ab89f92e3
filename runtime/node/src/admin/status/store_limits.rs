//! Warnings about the limits of the store: the size of the control state, and the write backlog.

use shardloom_cluster::{ClusterStats, ControlUsage};
use shardloom_sharding::ids::NodeId;

/// Usage of a limit, in percent, at which `status` warns.
const WARNING_PERCENT: u64 = 80;

/// Returns the warnings for the statistics of `node`.
pub fn warnings(node: NodeId, figures: &ClusterStats) -> Vec<String> {
    let ControlUsage { state_bytes, workloads, limits } = figures.control;
    let is_near = |used: u64, max: u64| used * 100 >= max * WARNING_PERCENT;
    let mut warnings = Vec::new();
    if is_near(state_bytes, limits.state_bytes_max) {
        warnings.push(format!(
            "the control state uses {} of {} KiB (limits.control_state_bytes_max): at the limit, deploys and secrets \
             that enlarge it are rejected. Undeploy workloads, remove secrets, or deploy less config",
            state_bytes >> 10,
            limits.state_bytes_max >> 10
        ));
    }
    if is_near(workloads, limits.workloads_max) {
        warnings.push(format!(
            "{workloads} of {} workloads are deployed (limits.workloads_max): at the limit, new ones are rejected",
            limits.workloads_max
        ));
    }
    if figures.backlog.is_throttling {
        warnings.push(format!(
            "node {node} is throttling writes because its database cannot keep up (limits.unflushed_bytes_max): \
             write more slowly, or add nodes"
        ));
    }
    warnings
}
