//! Starts a [restore](super::restore) of selected workloads, and decides what happens to their running
//! versions.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::placement::KeyPlacement;
use shardloom_protocol::saved::{SavedWorkloadState, UndeployedWorkload};

use crate::level::STAGED_RESTORES;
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

    /// Begins the restore of these workloads, which accept no calls until it ends.
    pub(super) fn begin_partial_restore(
        &mut self,
        index: u64,
        backup: Digest,
        names: &BTreeMap<String, SavedWorkloadState>,
    ) {
        self.supersede_backups(index);
        self.movable.retain(|name, _| !names.contains_key(name));
        let is_staged = self.level() >= STAGED_RESTORES;
        let restore = Restore { number: index, backup, names: names.clone() };
        if !is_staged {
            self.switch_namespaces(&restore);
        }
        let restores = Arc::make_mut(&mut self.restores);
        restores.staging.is_active = is_staged;
        restores.under_way = Some(restore);
    }

    /// Replaces the state of the restore's workloads with the namespaces that it fills.
    pub(super) fn switch_namespaces(&mut self, Restore { number, backup, names }: &Restore) {
        for name in names.keys() {
            self.clear_undeployed_placement(name);
            self.paused.insert(name.clone());
            self.erasures.erase(name.clone(), *number);
            let restores = Arc::make_mut(&mut self.restores);
            restores.partial.of_names.insert(name.clone(), (*number, *backup));
            restores.staging.aborted.remove(name);
        }
    }

    /// Discards the rows of the staged restore in progress. Its workloads continue with their old state.
    pub(super) fn discard_staged_restore(&mut self) {
        let restores = Arc::make_mut(&mut self.restores);
        restores.staging.is_active = false;
        if let Some(Restore { number, names, .. }) = restores.under_way.take() {
            restores.staging.aborted.extend(names.into_keys().map(|name| (name, number)));
        }
    }

    /// Returns the workload to restore. If the backup has only state, the deployed versions keep running,
    /// provided that they use the same placement.
    pub(super) fn with_deployed_versions(
        &self,
        name: &str,
        saved_name: SavedWorkloadState,
    ) -> SavedWorkloadState {
        let Some(workload) = self.workloads.get(name) else { return saved_name };
        let stays_deployed = match saved_name.remains() {
            Some(UndeployedWorkload { key_from, .. }) => {
                let (layout, key_from) = (saved_name.layout(), key_from.as_ref());
                let placement = KeyPlacement { layout, key_from, state_scope: saved_name.remaining_scope() };
                placement.is_compatible_with(workload.current.spec.placement())
            }
            None => saved_name == SavedWorkloadState::Rows && workload.current.spec.pools.is_default(),
        };
        if !stays_deployed {
            return saved_name;
        }
        let mut workload = workload.clone();
        workload.restrict(&saved_name.remaining_rules());
        let labels = self.exclusions.required_by(name).cloned().unwrap_or_default();
        SavedWorkloadState::Deployed(workload.to_saved(labels))
    }
}
