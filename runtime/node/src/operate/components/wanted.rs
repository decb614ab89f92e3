//! Which components a node is to have: those of all versions that are kept, so that a node that comes later
//! fetches them here.

use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::ComponentRole;

use crate::operate::weigh::built_in;
use crate::view::View;

/// A component that is to be here.
pub(crate) struct Wanted {
    pub(crate) component: Digest,
    pub(crate) role: ComponentRole,
    /// In memory, too: it runs, or a rollback goes there first. What else is kept is a file to be mapped.
    pub(crate) at_hand: bool,
}

/// What of the deployed is to be here.
pub(crate) fn wanted(view: &View) -> Vec<Wanted> {
    let mut components = Vec::new();
    for workload in view.workloads.values() {
        let canary = workload.canary.as_ref().map(|canary| canary.workload.version);
        let current = workload.kept.iter().find(|kept| kept.version == workload.version);
        let before = current.and_then(|current| current.before);
        for kept in &workload.kept {
            let at_hand = [Some(workload.version), canary, before].contains(&Some(kept.version));
            let wanted = |component, role| Wanted { component, role, at_hand };
            components.push(wanted(kept.spec.component, ComponentRole::Handler));
            let function = kept.spec.shard_function;
            components.extend(function.map(|function| wanted(function, ComponentRole::ShardFunction)));
        }
    }
    let weigher = view.weigher.as_ref().map(|weigher| weigher.component);
    // A built-in one has nothing to be fetched.
    let weigher = weigher.filter(|component| built_in::find(component).is_none());
    let wanted = |component| Wanted { component, role: ComponentRole::Weigher, at_hand: true };
    components.extend(weigher.map(wanted));
    components
}
