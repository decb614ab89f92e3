//! The components that a node must store. These are the components of all retained versions, so that a node
//! that joins later can fetch them from this one.

use shardloom::view::{View, Workload};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::LayoutRef;
use shardloom_protocol::peer::ComponentRole;

use crate::admin::weigh::built_in;

/// A component that this node must store.
pub(crate) struct RequiredComponent {
    pub(crate) component: Digest,
    pub(crate) role: ComponentRole,
    pub(crate) usage: ComponentUsage,
}

/// The reason why a component is required, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ComponentUsage {
    /// It belongs to a current version or a canary.
    Running,
    /// It may be needed at any moment, as the first rollback target is, so it is also kept in memory.
    Standby,
    /// It belongs to an older version, and is only stored as a file to be mapped.
    Retained,
}

fn functions(layout: LayoutRef<'_>) -> impl Iterator<Item = (Digest, ComponentRole)> + use<> {
    let shard_function = layout.shard_function.map(|function| (function, ComponentRole::ShardFunction));
    shard_function
        .into_iter()
        .chain(layout.pools.function.map(|function| (function, ComponentRole::PoolFunction)))
}

/// Returns the components that calls to a workload need.
pub(crate) fn running_components(workload: &Workload) -> impl Iterator<Item = (Digest, ComponentRole)> {
    let canary = workload.canary.as_ref().map(|canary| &canary.workload.spec);
    [&workload.spec].into_iter().chain(canary).flat_map(|spec| {
        [(spec.component, ComponentRole::Handler)].into_iter().chain(functions(spec.layout()))
    })
}

/// Returns the components that the deployed workloads and the weigher require. A component can be listed
/// more than once.
pub(crate) fn required_components(view: &View) -> Vec<RequiredComponent> {
    let mut components = Vec::new();
    for workload in view.workloads.values() {
        let usage = ComponentUsage::Running;
        components.extend(running_components(workload).map(|(component, role)| RequiredComponent {
            component,
            role,
            usage,
        }));
        let current = workload.retained.iter().find(|saved| saved.version == workload.version);
        let previous_version = current.and_then(|current| current.before);
        for saved in &workload.retained {
            let usage = match previous_version == Some(saved.version) {
                true => ComponentUsage::Standby,
                false => ComponentUsage::Retained,
            };
            let requirement = |component, role| RequiredComponent { component, role, usage };
            components.push(requirement(saved.spec.component, ComponentRole::Handler));
            components
                .extend(functions(saved.spec.layout()).map(|(function, role)| requirement(function, role)));
        }
    }
    // Writes evaluate the new layout of a locked workload, and a reshard its own.
    let locked = view.function_locks.values().map(|lock| lock.layout());
    let candidates =
        locked.chain(view.reshard.iter().map(|reshard| reshard.layout.as_ref())).flat_map(functions);
    let usage = ComponentUsage::Standby;
    components.extend(candidates.map(|(component, role)| RequiredComponent { component, role, usage }));
    let weigher = view.weigher.as_ref().map(|weigher| weigher.component);
    // A built-in weigher has no component to fetch.
    let weigher = weigher.filter(|component| built_in::find(component).is_none());
    let requirement = |component| RequiredComponent { component, role: ComponentRole::Weigher, usage };
    components.extend(weigher.map(requirement));
    components
}
