//! The state of restores: the one in progress, the workloads it has recorded so far, and the changes that it
//! blocks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;

use crate::erasures::{Erasures, created_at, workload_of_namespace};

/// A step of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreChange {
    /// Starts or resumes a restore.
    Begin {
        /// The SHA-256 of the backup's manifest.
        backup: Digest,
    },
    /// Records the backup's metadata for one workload.
    Name { restore: u64, name: String, kept: SavedWorkloadState },
    /// Ends the restore after all rows are written. The saved workloads run from this entry on.
    End { restore: u64 },
    /// Aborts the restore.
    GiveUp { restore: u64 },
    /// Starts or resumes a restore of selected workloads. All other workloads keep running. Requires level 9.
    BeginPartial {
        backup: Digest,
        /// The backup's metadata for the selected workloads.
        names: BTreeMap<String, SavedWorkloadState>,
        /// If set, the workloads must be undeployed, and this must be their last version.
        undeployed_after: Option<u64>,
    },
}

/// A restore in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The index of the entry that started the restore.
    pub number: u64,
    pub backup: Digest,
    /// The backup's metadata for each workload.
    pub names: BTreeMap<String, SavedWorkloadState>,
}

/// The running and completed restores of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restores {
    /// The restore in progress.
    pub under_way: Option<Restore>,
    /// The number and backup of the last completed full restore, so that a client that lost the reply can
    /// retry.
    pub ended: Option<(u64, Digest)>,
    /// The restores of selected workloads. Stored in its own snapshot section.
    #[serde(skip)]
    pub partial: PartialRestores,
    /// Stored in its own snapshot section.
    #[serde(skip)]
    pub staging: Staging,
}

/// The records of staged restores. Such a restore fills a new namespace for each of its workloads, and its
/// last entry switches to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staging {
    /// Whether the restore in progress is staged.
    pub is_active: bool,
    /// The number of each workload's last aborted restore or reshard, whose namespaces were never used.
    pub aborted: BTreeMap<String, u64>,
}

/// The records of restores that covered only selected workloads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialRestores {
    /// The number and backup of each workload's last partial restore.
    pub of_names: BTreeMap<String, (u64, Digest)>,
    /// The number of the last completed partial restore, or 0.
    pub ended: u64,
}

/// The reason why a restore step was rejected, or why a deploy must wait for a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RestoreError {
    /// A workload is deployed, and its calls may have changed the state that would be restored.
    #[error(
        "workload {name} is deployed in this cluster, and a full restore never overwrites data: restore \
         into a new cluster, or restore a single workload with --workload"
    )]
    Deployed { name: String },
    /// Only one restore can run at a time.
    #[error(
        "another backup is being restored, or its restore was interrupted: run that restore again, or run \
         `shardloom restore --abort`"
    )]
    Another,
    /// The restore has completed or was aborted.
    #[error("this restore has already completed or was aborted")]
    Over,
    /// A deploy must wait until the restore ends.
    #[error(
        "a backup is being restored into this cluster: deploy after the restore finishes. If it was \
         interrupted, run `shardloom restore` again with the same arguments"
    )]
    UnderWay,
    /// The workload's state is still being restored. Deleting it now would leave it incomplete when the
    /// restore ends.
    #[error(
        "the state of {name} is being restored: delete it after the restore finishes, or discard all \
         restored data with `shardloom restore --abort`"
    )]
    Comes { name: String },
    /// The backup is inconsistent.
    #[error("the backup's metadata for {name} is inconsistent")]
    Malformed { name: String },
    /// The workload may have handled calls that are not in the backup.
    #[error(
        "{name} has been redeployed and may have data that is not in the backup. Nothing was replaced: \
         start again with a different directory"
    )]
    DeployedSince { name: String },
    /// The deployed version would not find the restored state.
    #[error(
        "the shard function, --key-from or --state-scope of {name} differs from the backup. Nothing was \
         changed: restore the workload with its versions, or undeploy it first. If only the function \
         differs, pass the deployed one with --shard-function {name}=FILE"
    )]
    Elsewhere { name: String },
}

impl Restores {
    /// Returns whether the restore in progress covers only selected workloads.
    pub fn is_partial(&self) -> bool {
        self.under_way.as_ref().is_some_and(|restore| {
            let first = restore.names.keys().next().and_then(|name| self.partial.of_names.get(name));
            self.staging.is_active || first.is_some_and(|(number, _)| *number == restore.number)
        })
    }

    /// Returns the restore in progress, if it is staged.
    pub fn staged(&self) -> Option<&Restore> {
        self.under_way.as_ref().filter(|_| self.staging.is_active)
    }

    /// Returns the number of a workload's last aborted staged restore, or 0.
    pub fn last_aborted(&self, name: &str) -> u64 {
        self.staging.aborted.get(name).copied().unwrap_or(0)
    }

    /// Returns the namespaces as they will be when the restore in progress has ended.
    pub fn switch(&self, mut erasures: Erasures) -> Erasures {
        if let Some(Restore { number, names, .. }) = self.staged() {
            names.keys().for_each(|name| erasures.erase(name.clone(), *number));
        }
        erasures
    }

    /// Returns whether the rows of a namespace will never be read again. It is safe to ask with an outdated
    /// state, because a namespace that a later entry has created does not count.
    pub fn is_discarded(&self, erasures: &Erasures, namespace: &str) -> bool {
        let (name, created) = (workload_of_namespace(namespace), created_at(namespace));
        let current = erasures.generation(name);
        created < current || (current < created && created <= self.last_aborted(name))
    }

    /// Returns whether a workload must wait for a restore to end. Until then it cannot be called or changed,
    /// and no messages go to or from it.
    pub fn holds(&self, name: &str) -> bool {
        self.under_way.as_ref().is_some_and(|restore| restore.names.contains_key(name) || !self.is_partial())
    }

    /// Checks that no restore [holds](Restores::holds) the workload, so that its running versions may change.
    /// From level 10, the restore's lock rejects the change first.
    pub fn check_deploy(&self, name: &str) -> Result<(), RestoreError> {
        if self.holds(name) { Err(RestoreError::UnderWay) } else { Ok(()) }
    }

    /// Returns the number and backup of the last restore of a workload's state.
    pub fn last_for_workload(&self, name: &str) -> Option<(u64, Digest)> {
        self.ended
            .into_iter()
            .chain(self.partial.of_names.get(name).copied())
            .max_by_key(|(number, _)| *number)
    }

    /// Returns the number of the last completed restore, full or partial, or 0.
    pub fn last_ended(&self) -> u64 {
        self.ended.map_or(0, |(number, _)| number).max(self.partial.ended)
    }

    /// Checks that a workload is not being restored, so that its state may be deleted. From level 10, the
    /// restore's lock rejects the deletion first.
    pub fn check_delete(&self, name: &str) -> Result<(), RestoreError> {
        match &self.under_way {
            Some(restore) if restore.names.contains_key(name) => {
                Err(RestoreError::Comes { name: name.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Returns the restore with this number. Fails if it is not in progress.
    pub fn running(&self, restore: u64) -> Result<&Restore, RestoreError> {
        self.under_way.as_ref().filter(|current| current.number == restore).ok_or(RestoreError::Over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_state_discards_only_older_namespaces() {
        let (restores, mut states) = (Restores::default(), vec![Erasures::default()]);
        for index in [7, 12, 100] {
            let mut next = states.last().unwrap().clone();
            next.erase("w".into(), index);
            states.push(next);
        }
        for (seen, state) in states.iter().enumerate() {
            for (created, later) in states.iter().enumerate() {
                let is_discarded = restores.is_discarded(state, &later.namespace("w"));
                assert_eq!(is_discarded, created < seen, "{seen} {created}");
            }
            assert!(!restores.is_discarded(state, "other"));
        }
    }
}
