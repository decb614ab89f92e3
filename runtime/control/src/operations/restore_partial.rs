//! The beginning of a [restore](super::restore) of some names alone, and what becomes of the versions that run.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_protocol::digest::Digest;
use shardloom_protocol::kept::{KeptName, LeftName};
use shardloom_protocol::placement::Placement;

use crate::outcome::Refused;
use crate::restores::{Restore, RestoreRefused};
use crate::state::ControlState;

impl ControlState {
    /// Checks that a restore may begin. Returns false if the same one is already running.
    pub(super) fn check_partial_restore(
        &self,
        backup: Digest,
        names: &BTreeMap<String, KeptName>,
        undeployed_after: Option<u64>,
    ) -> Result<bool, Refused> {
        if let Some(under_way) = &self.level_4.restores.under_way {
            let is_same =
                self.level_4.restores.is_partial() && (under_way.backup, &under_way.names) == (backup, names);
            return if is_same { Ok(false) } else { Err(self.another_restore()) };
        }
        if names.is_empty() {
            return Err(Refused::Malformed { reason: "the restore does not specify a workload".into() });
        }
        names.iter().try_for_each(|(name, kept)| self.check_name(name, kept, names))?;
        for (name, kept) in names {
            if undeployed_after.is_some_and(|newest| self.retired.get(name) != Some(&newest)) {
                return Err(RestoreRefused::DeployedSince { name: name.clone() }.into());
            }
            let goes_on = matches!(self.with_what_runs(name, kept.clone()), KeptName::Deployed(_));
            if self.workloads.contains_key(name) && !goes_on {
                return Err(RestoreRefused::Elsewhere { name: name.clone() }.into());
            }
        }
        Ok(true)
    }

    /// Deletes the state of these names, and begins their restore.
    pub(super) fn begin_partial_restore(
        &mut self,
        index: u64,
        backup: Digest,
        names: &BTreeMap<String, KeptName>,
    ) {
        self.supersede_backups(index);
        for name in names.keys() {
            self.forget_left(name);
            self.level_5.movable.remove(name);
            self.level_6.paused.insert(name.clone());
            self.level_3.erasures.erase(name.clone(), index);
        }
        let restores = Arc::make_mut(&mut self.level_4.restores);
        restores.partial.of_names.extend(names.keys().map(|name| (name.clone(), (index, backup))));
        restores.under_way = Some(Restore { number: index, backup, names: names.clone() });
    }

    /// What a name is to be whose state alone has come back: what is deployed under it goes on, if that finds the state.
    pub(super) fn with_what_runs(&self, name: &str, kept: KeptName) -> KeptName {
        let Some(workload) = self.workloads.get(name) else { return kept };
        let goes_on = match &kept {
            KeptName::Deployed(_) => false,
            KeptName::Rows => true,
            KeptName::Undeployed(left) | KeptName::ObjectsLeft(left) => {
                let LeftName { shard_function, key_from, .. } = left;
                let (shard_function, key_from) = (*shard_function, key_from.as_ref());
                let placed = Placement { shard_function, key_from, state_scope: kept.scope_left() };
                placed.agrees_with(workload.current.spec.placement())
            }
        };
        let labels = self.later.exclusions.required_by(name).cloned().unwrap_or_default();
        if goes_on { KeptName::Deployed(workload.to_keep(labels)) } else { kept }
    }
}
