//! The expected state of one workload, and the changes that each command may make to it.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// The state of a workload that is serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WorkloadSnapshot {
    /// A number in its configuration that identifies the deploy.
    pub(super) release: u64,
    pub(super) has_objects: bool,
    pub(super) values: BTreeMap<String, u64>,
}

/// The workload's state as observed by a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    Serving(WorkloadSnapshot),
    Deleted,
    /// `to-objects` has undeployed the workload, and its state is intact.
    Converting,
    /// The workload's state is being replaced.
    Restoring,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdminCommand {
    Deploy {
        release: u64,
    },
    Rollback,
    Delete,
    Erase {
        key: String,
    },
    Backup {
        directory: String,
    },
    Restore {
        directory: String,
    },
    ToObjects,
    /// `lock` counts the locks that had been taken when the operation was listed. A backup has none.
    Abort {
        lock: Option<u64>,
    },
}

#[derive(Clone, Debug)]
enum WorkloadPhase {
    Serving(WorkloadSnapshot),
    Deleted,
    Converting(WorkloadSnapshot),
    WritingConverted(WorkloadSnapshot),
    /// `previous` is the state to which an abort returns.
    Restoring {
        directory: String,
        previous: Option<WorkloadSnapshot>,
    },
}

/// The model's record of one run of a command.
#[derive(Debug)]
pub(super) struct CommandRun {
    pub(super) command: AdminCommand,
    /// The workload's generation at the command's first request.
    pub(super) started_in: Option<u64>,
    /// Whether one of its own requests has changed the workload.
    pub(super) has_acted: bool,
    /// Whether the command's intended result has held at some point since it started, whichever command
    /// caused it.
    pub(super) is_fulfilled: bool,
}

#[derive(Debug)]
pub(super) struct WorkloadModel {
    phase: WorkloadPhase,
    /// Every snapshot so far. `None` separates states that a deletion or a restore has replaced.
    history: Vec<Option<WorkloadSnapshot>>,
    /// The part of `history` during which each completed backup ran.
    backups: BTreeMap<String, std::ops::Range<usize>>,
    /// How often an operation has locked the workload.
    pub(super) locks: u64,
    /// How often a command other than `erase` has changed the workload.
    generation: u64,
}

impl WorkloadModel {
    pub(super) fn new(first: WorkloadSnapshot) -> WorkloadModel {
        let history = vec![Some(first.clone())];
        WorkloadModel {
            phase: WorkloadPhase::Serving(first),
            history,
            backups: BTreeMap::new(),
            locks: 0,
            generation: 0,
        }
    }

    pub(super) fn serving(&self) -> Option<&WorkloadSnapshot> {
        match &self.phase {
            WorkloadPhase::Serving(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    pub(super) fn expected(&self) -> Observation {
        match &self.phase {
            WorkloadPhase::Serving(snapshot) => Observation::Serving(snapshot.clone()),
            WorkloadPhase::Deleted => Observation::Deleted,
            WorkloadPhase::Converting(_) => Observation::Converting,
            WorkloadPhase::WritingConverted(_) | WorkloadPhase::Restoring { .. } => Observation::Restoring,
        }
    }

    /// The position of the current state in the history.
    pub(super) fn now(&self) -> usize {
        self.history.len() - 1
    }

    /// Whether no command has changed the workload since `run` started.
    pub(super) fn is_current(&self, run: &CommandRun) -> bool {
        run.started_in.is_none_or(|generation| generation == self.generation)
    }

    pub(super) fn backups(&self) -> Vec<String> {
        self.backups.keys().cloned().collect()
    }

    pub(super) fn record_backup(&mut self, directory: String, started: usize) {
        self.backups.insert(directory, started..self.history.len());
    }

    /// Records an acknowledged write.
    pub(super) fn write(&mut self, key: &str, value: u64) {
        let mut snapshot = self.serving().expect("only a serving workload accepts writes").clone();
        snapshot.values.insert(key.to_owned(), value);
        self.enter(WorkloadPhase::Serving(snapshot));
    }

    fn enter(&mut self, phase: WorkloadPhase) {
        let is_locked =
            |phase: &WorkloadPhase| !matches!(phase, WorkloadPhase::Serving(_) | WorkloadPhase::Deleted);
        self.locks += u64::from(is_locked(&phase) && !is_locked(&self.phase));
        self.history.push(match &phase {
            WorkloadPhase::Serving(snapshot) | WorkloadPhase::Converting(snapshot) => Some(snapshot.clone()),
            _ => None,
        });
        self.phase = phase;
    }

    /// Whether a backup may contain `found_snapshot`. Shards are read at different times, so each key may
    /// have any value that it had during the backup, but all must come from between the same two
    /// replacements.
    fn backup_may_contain(&self, directory: &str, found_snapshot: &WorkloadSnapshot) -> bool {
        self.history[self.backups[directory].clone()].split(Option::is_none).any(|period| {
            let snapshots = || period.iter().flatten();
            let mut keys = snapshots().chain([found_snapshot]).flat_map(|snapshot| snapshot.values.keys());
            snapshots().any(|candidate| {
                (candidate.release, candidate.has_objects)
                    == (found_snapshot.release, found_snapshot.has_objects)
            }) && keys.all(|key| {
                snapshots().any(|candidate| candidate.values.get(key) == found_snapshot.values.get(key))
            })
        })
    }

    /// Checks the observation after a request of `runs[actor]`, and advances the model.
    pub(super) fn step(
        &mut self,
        runs: &mut [&mut CommandRun],
        actor: usize,
        observation: Observation,
    ) -> Result<()> {
        runs[actor].started_in.get_or_insert(self.generation);
        let mut completed = None;
        if observation != self.expected() {
            let Some(next) = self.transition(runs[actor], &observation) else {
                bail!("{:?} may not change {:?} to {observation:?}", runs[actor], self.phase);
            };
            completed = match (&self.phase, &next) {
                _ if matches!(runs[actor].command, AdminCommand::Abort { .. }) => None,
                (WorkloadPhase::Restoring { directory, .. }, WorkloadPhase::Serving(_)) => {
                    Some(AdminCommand::Restore { directory: directory.clone() })
                }
                (WorkloadPhase::WritingConverted(_), WorkloadPhase::Serving(_)) => {
                    Some(AdminCommand::ToObjects)
                }
                _ => None,
            };
            runs[actor].has_acted = true;
            self.generation += u64::from(!matches!(runs[actor].command, AdminCommand::Erase { .. }));
            self.enter(next);
        }
        for run in runs.iter_mut().filter(|run| run.started_in.is_some()) {
            run.is_fulfilled |= match &run.command {
                AdminCommand::Deploy { .. } | AdminCommand::Rollback => run.has_acted,
                AdminCommand::Delete => matches!(self.phase, WorkloadPhase::Deleted),
                AdminCommand::Erase { key } => {
                    self.serving().is_some_and(|now| !now.values.contains_key(key))
                }
                AdminCommand::Restore { .. } | AdminCommand::ToObjects => {
                    completed.as_ref() == Some(&run.command)
                }
                AdminCommand::Backup { .. } | AdminCommand::Abort { .. } => true,
            };
        }
        Ok(())
    }

    /// Returns the next phase, if `run` may cause the change to `observation`.
    fn transition(&self, run: &CommandRun, observation: &Observation) -> Option<WorkloadPhase> {
        let is_first = !run.has_acted;
        // The scope of a workload may change only while it has no state.
        let keeps_state = |old: &WorkloadSnapshot, new: &WorkloadSnapshot| {
            old.values == new.values && (old.has_objects == new.has_objects || old.values.is_empty())
        };
        let Observation::Serving(new) = observation else {
            return match (&run.command, &self.phase, observation) {
                // A delayed deletion must not remove what a later deploy or restore has created.
                (AdminCommand::Delete, WorkloadPhase::Serving(_), Observation::Deleted)
                    if self.is_current(run) =>
                {
                    Some(WorkloadPhase::Deleted)
                }
                // A restore that another run has completed must not start again and discard later writes.
                (
                    AdminCommand::Restore { directory },
                    WorkloadPhase::Serving(_) | WorkloadPhase::Deleted,
                    Observation::Restoring,
                ) if is_first && !run.is_fulfilled => Some(WorkloadPhase::Restoring {
                    directory: directory.clone(),
                    previous: self.serving().cloned(),
                }),
                (AdminCommand::ToObjects, WorkloadPhase::Serving(old), Observation::Converting)
                    if is_first =>
                {
                    Some(WorkloadPhase::Converting(old.clone()))
                }
                (AdminCommand::ToObjects, WorkloadPhase::Converting(old), Observation::Restoring) => {
                    Some(WorkloadPhase::WritingConverted(old.clone()))
                }
                (
                    AdminCommand::Abort { lock },
                    WorkloadPhase::Restoring { previous: None, .. },
                    Observation::Deleted,
                ) if *lock == Some(self.locks) => Some(WorkloadPhase::Deleted),
                _ => None,
            };
        };
        let is_allowed = match (&run.command, &self.phase) {
            (AdminCommand::Deploy { release }, WorkloadPhase::Serving(old)) => {
                is_first && new.release == *release && keeps_state(old, new)
            }
            (AdminCommand::Deploy { release }, WorkloadPhase::Deleted) => {
                is_first && new.release == *release && new.values.is_empty()
            }
            (AdminCommand::Rollback, WorkloadPhase::Serving(old)) => {
                let has_run = self.history.iter().flatten().any(|earlier| earlier.release == new.release);
                is_first && has_run && keeps_state(old, new)
            }
            (AdminCommand::Erase { key }, WorkloadPhase::Serving(old)) => {
                let mut erased_snapshot = old.clone();
                erased_snapshot.values.remove(key);
                is_first && *new == erased_snapshot
            }
            (
                AdminCommand::Restore { directory },
                WorkloadPhase::Restoring { directory: restoring_directory, .. },
            ) => directory == restoring_directory && self.backup_may_contain(directory, new),
            (AdminCommand::ToObjects, WorkloadPhase::WritingConverted(old)) => {
                *new == WorkloadSnapshot { has_objects: true, ..old.clone() }
            }
            (
                AdminCommand::Abort { lock },
                WorkloadPhase::Converting(old)
                | WorkloadPhase::WritingConverted(old)
                | WorkloadPhase::Restoring { previous: Some(old), .. },
            ) => *lock == Some(self.locks) && new == old,
            _ => false,
        };
        is_allowed.then(|| WorkloadPhase::Serving(new.clone()))
    }
}
