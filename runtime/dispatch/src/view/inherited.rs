//! The settings that a version inherits: its workload's access rules, and the secrets of its Worker.

use std::sync::Arc;

use shardloom_control::{AccessToken, ControlState, TokenRole, WorkloadSecrets};
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::durable_objects::worker_of;
use shardloom_protocol::key_from::KeyFrom;

use super::View;

impl View {
    /// Returns the rules of a deployed workload, or those that an undeployed one has left.
    pub fn access_rules(&self, name: &str) -> Option<AccessRules> {
        let Some(workload) = self.workloads.get(name) else {
            return self.undeployed_rules.get(name).cloned();
        };
        Some(AccessRules::new(&workload.spec, self.required_labels.get(name).cloned().unwrap_or_default()))
    }
}

/// Returns whether a workload behind a gateway refuses the token, although the token covers it.
pub(crate) fn is_unnamed(token: &AccessToken) -> bool {
    token.limits.is_cluster_wide() && token.role < TokenRole::Admin
}

/// Returns the secrets that a workload's guests read. Durable Objects share their Worker's environment.
pub(super) fn secrets(state: &ControlState, name: &str) -> Arc<WorkloadSecrets> {
    match worker_of(name).filter(|worker| is_worker_of(state, worker, name)) {
        Some(worker) => state.secrets.with_inherited(name, &worker),
        None => state.secrets.for_workload(name),
    }
}

fn is_worker_of(state: &ControlState, worker: &str, objects: &str) -> bool {
    let is_linked = match state.workloads.get(worker) {
        Some(gateway) => gateway.current.spec.invoked_workloads().any(|target| target == objects),
        // The objects' alarms continue without the Worker.
        None => state.keys_left_by.get(worker) == Some(&KeyFrom::None),
    };
    is_linked
        && state.workloads.get(objects).is_some_and(|workload| workload.current.spec.has_durable_objects())
}
