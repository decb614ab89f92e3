//! The components that a node must store. These are the components of all retained versions, so that a node
//! that joins later can fetch them from this one.

use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::ComponentRole;

use crate::operate::weigh::built_in;
use crate::view::View;

/// A component that this node must store.
pub(crate) struct RequiredComponent {
    pub(crate) component: Digest,
    pub(crate) role: ComponentRole,
    /// Whether to also keep the component in memory, because it is running or is the first rollback target.
    /// Other components are only stored as files to be mapped.
    pub(crate) preload: bool,
}

/// Returns the components that the deployed workloads and the weigher require.
pub(crate) fn required_components(view: &View) -> Vec<RequiredComponent> {
    let mut components = Vec::new();
    for workload in view.workloads.values() {
        let canary = workload.canary.as_ref().map(|canary| canary.workload.version);
        let current = workload.retained.iter().find(|saved| saved.version == workload.version);
        let previous_version = current.and_then(|current| current.before);
        for saved in &workload.retained {
            let preload = [Some(workload.version), canary, previous_version].contains(&Some(saved.version));
            let requirement = |component, role| RequiredComponent { component, role, preload };
            components.push(requirement(saved.spec.component, ComponentRole::Handler));
            let function = saved.spec.shard_function;
            components.extend(function.map(|function| requirement(function, ComponentRole::ShardFunction)));
        }
    }
    // Writes evaluate the new function of a locked workload.
    let candidates = view.function_locks.values().filter_map(|lock| lock.candidate);
    let role = ComponentRole::ShardFunction;
    components.extend(candidates.map(|component| RequiredComponent { component, role, preload: true }));
    let weigher = view.weigher.as_ref().map(|weigher| weigher.component);
    // A built-in weigher has no component to fetch.
    let weigher = weigher.filter(|component| built_in::find(component).is_none());
    let requirement =
        |component| RequiredComponent { component, role: ComponentRole::Weigher, preload: true };
    components.extend(weigher.map(requirement));
    components
}
