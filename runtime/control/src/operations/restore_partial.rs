//! Starts a [restore](super::restore) of selected workloads, and decides what happens to their running
//! versions.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::placement::KeyPlacement;
use shardloom_protocol::saved::{SavedWorkloadState, UndeployedWorkload};

use crate::outcome::ControlRejection;
use crate::restores::{Restore, RestoreError};
use crate::state::ControlState;

impl ControlState {
    /// Checks that a restore may begin. Returns false if the same one is already running.
    pub(super) fn check_partial_restore(
        &self,
        backup: Digest,
        names: &BTreeMap<String, SavedWorkloadState>,
        undeployed_after: Option<u64>,
    ) -> Result<bool, ControlRejection> {
        if let Some(under_way) = &self.restores.under_way {
            let is_same =
                self.restores.is_partial() && (under_way.backup, &under_way.names) == (backup, names);
            return if is_same { Ok(false) } else { Err(self.restore_conflict_error()) };
        }
        if names.is_empty() {
            return Err(ControlRejection::Malformed {
                reason: "the restore does not specify a workload".into(),
            });
        }
        names.iter().try_for_each(|(name, saved)| self.check_restorable(name, saved, names))?;
        for (name, saved) in names {
            if undeployed_after.is_some_and(|newest| self.retired.get(name) != Some(&newest)) {
                return Err(RestoreError::DeployedSince { name: name.clone() }.into());
            }
            let stays_deployed =
                matches!(self.with_deployed_versions(name, saved.clone()), SavedWorkloadState::Deployed(_));
            if self.workloads.contains_key(name) && !stays_deployed {
                return Err(RestoreError::Elsewhere { name: name.clone() }.into());
            }
        }
        Ok(true)
    }

    /// Deletes the state of these workloads, and begins their restore.
    pub(super) fn begin_partial_restore(
        &mut self,
        index: u64,
        backup: Digest,
        names: &BTreeMap<String, SavedWorkloadState>,
    ) {
        self.supersede_backups(index);
        for name in names.keys() {
            self.clear_undeployed_placement(name);
            self.movable.remove(name);
            self.paused.insert(name.clone());
            self.erasures.erase(name.clone(), index);
        }
        let restores = Arc::make_mut(&mut self.restores);
        restores.partial.of_names.extend(names.keys().map(|name| (name.clone(), (index, backup))));
        restores.under_way = Some(Restore { number: index, backup, names: names.clone() });
    }

    /// Returns the workload to restore. If the backup has only state, the deployed versions keep running,
    /// provided that they use the same placement.
    pub(super) fn with_deployed_versions(
        &self,
        name: &str,
        saved_name: SavedWorkloadState,
    ) -> SavedWorkloadState {
        let Some(workload) = self.workloads.get(name) else { return saved_name };
        let stays_deployed = match &saved_name {
            SavedWorkloadState::Deployed(_) => false,
            SavedWorkloadState::Rows => true,
            SavedWorkloadState::Undeployed(remains) | SavedWorkloadState::ObjectsLeft(remains) => {
                let UndeployedWorkload { shard_function, key_from, .. } = remains;
                let (shard_function, key_from) = (*shard_function, key_from.as_ref());
                let placement =
                    KeyPlacement { shard_function, key_from, state_scope: saved_name.remaining_scope() };
                placement.is_compatible_with(workload.current.spec.placement())
            }
        };
        let labels = self.exclusions.required_by(name).cloned().unwrap_or_default();
        if stays_deployed { SavedWorkloadState::Deployed(workload.to_saved(labels)) } else { saved_name }
    }
}
