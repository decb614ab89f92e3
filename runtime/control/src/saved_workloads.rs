//! Converts workloads to the form in which a backup saves them.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_protocol::saved::{
    SavedCanary, SavedVersion, SavedWorkload, SavedWorkloadState, UndeployedWorkload,
};

use crate::exclusions::Labels;
use crate::state::ControlState;
use crate::versions::{Workload, WorkloadVersion};

impl ControlState {
    /// Returns the metadata that a backup saves for each workload name.
    pub fn saved_names(&self) -> BTreeMap<String, SavedWorkloadState> {
        let labels = |name: &String| self.exclusions.required_by(name).cloned().unwrap_or_default();
        let deployed_names = self.workloads.iter().map(|(name, workload)| {
            (name.clone(), SavedWorkloadState::Deployed(workload.to_saved(labels(name))))
        });
        let undeployed = self.left_by.iter().map(|(name, function)| {
            let newest = self.retired.get(name).copied().unwrap_or(0);
            let key_from = self.keys_left_by.get(name).cloned();
            let undeployed = UndeployedWorkload { newest, shard_function: *function, key_from };
            let (scope, rules) = (self.undeployed_scope(name), self.lasting_rules(name));
            let pools = self.pools_left.get(name).cloned().unwrap_or_default();
            (name.clone(), SavedWorkloadState::undeployed(undeployed, scope, rules, pools))
        });
        let converting_names = self.admin_operations.converting();
        let converting_names = converting_names
            .map(|(name, original)| (name.clone(), SavedWorkloadState::Deployed(original.clone())));
        undeployed.chain(converting_names).chain(deployed_names).collect()
    }
}

impl Workload {
    /// Converts the workload to its saved form. Control log indexes are omitted, because they are meaningless
    /// in another cluster.
    pub(crate) fn to_saved(&self, require_labels: Labels) -> SavedWorkload {
        let version = |retained_version: Arc<WorkloadVersion>| SavedVersion {
            version: retained_version.version,
            before: retained_version.before,
            spec: retained_version.spec.clone(),
        };
        let canary = self.canary.as_ref().map(|canary| SavedCanary {
            version: canary.tried.version,
            share: canary.share,
            shards: canary.shards.clone(),
        });
        SavedWorkload {
            current: self.current.version,
            newest: self.newest,
            versions: self.retained_versions().into_iter().map(version).collect(),
            canary,
            require_labels,
        }
    }
}
