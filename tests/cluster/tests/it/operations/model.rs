//! The expected state of one workload, and the changes that each command may make to it.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// A workload that serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    /// A number in its configuration that identifies the deploy.
    pub(super) release: u64,
    pub(super) has_objects: bool,
    pub(super) values: BTreeMap<String, u64>,
}

/// What a client sees of the workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    Serving(Snapshot),
    Deleted,
    /// `to-objects` has undeployed it, and its state is intact.
    Converting,
    /// Its state is being replaced.
    Restoring,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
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
enum Phase {
    Serving(Snapshot),
    Deleted,
    Converting(Snapshot),
    WritingConverted(Snapshot),
    Restoring { directory: String },
}

/// The model's record of one run of a command.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) command: Command,
    /// The workload's generation at the command's first request.
    pub(super) started_in: Option<u64>,
    /// Whether one of its own requests has changed the workload.
    pub(super) has_acted: bool,
    /// Whether the result that it asks for has held since it started, whichever command brought it about.
    pub(super) is_fulfilled: bool,
}

#[derive(Debug)]
pub(super) struct Model {
    phase: Phase,
    /// Every snapshot so far. `None` separates states that a deletion or a restore has replaced.
    history: Vec<Option<Snapshot>>,
    /// The part of `history` during which each completed backup ran.
    backups: BTreeMap<String, std::ops::Range<usize>>,
    /// How often an operation has locked the workload.
    pub(super) locks: u64,
    /// How often a command other than `erase` has changed the workload.
    generation: u64,
}

impl Model {
    pub(super) fn new(first: Snapshot) -> Model {
        let history = vec![Some(first.clone())];
        Model { phase: Phase::Serving(first), history, backups: BTreeMap::new(), locks: 0, generation: 0 }
    }

    pub(super) fn serving(&self) -> Option<&Snapshot> {
        match &self.phase {
            Phase::Serving(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    pub(super) fn expected(&self) -> Observation {
        match &self.phase {
            Phase::Serving(snapshot) => Observation::Serving(snapshot.clone()),
            Phase::Deleted => Observation::Deleted,
            Phase::Converting(_) => Observation::Converting,
            Phase::WritingConverted(_) | Phase::Restoring { .. } => Observation::Restoring,
        }
    }

    /// The position of the current state in the history.
    pub(super) fn now(&self) -> usize {
        self.history.len() - 1
    }

    /// Whether no command has changed the workload since `run` started.
    pub(super) fn is_current(&self, run: &Run) -> bool {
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
        self.enter(Phase::Serving(snapshot));
    }

    fn enter(&mut self, phase: Phase) {
        let is_locked = |phase: &Phase| !matches!(phase, Phase::Serving(_) | Phase::Deleted);
        self.locks += u64::from(is_locked(&phase) && !is_locked(&self.phase));
        self.history.push(match &phase {
            Phase::Serving(snapshot) | Phase::Converting(snapshot) => Some(snapshot.clone()),
            _ => None,
        });
        self.phase = phase;
    }

    /// Whether a backup may contain `found`. Shards are read at different times, so each key may have any
    /// value that it had during the backup, but all must come from between the same two replacements.
    fn backup_may_contain(&self, directory: &str, found: &Snapshot) -> bool {
        self.history[self.backups[directory].clone()].split(Option::is_none).any(|period| {
            let snapshots = || period.iter().flatten();
            let mut keys = snapshots().chain([found]).flat_map(|snapshot| snapshot.values.keys());
            snapshots().any(|one| (one.release, one.has_objects) == (found.release, found.has_objects))
                && keys.all(|key| snapshots().any(|one| one.values.get(key) == found.values.get(key)))
        })
    }

    /// Checks what is seen after a request of `runs[actor]`, and advances the model.
    pub(super) fn step(&mut self, runs: &mut [&mut Run], actor: usize, seen: Observation) -> Result<()> {
        runs[actor].started_in.get_or_insert(self.generation);
        let mut completed = None;
        if seen != self.expected() {
            let Some(next) = self.transition(runs[actor], &seen) else {
                bail!("{:?} may not change {:?} to {seen:?}", runs[actor], self.phase);
            };
            completed = match (&self.phase, &next) {
                (Phase::Restoring { directory }, Phase::Serving(_)) => {
                    Some(Command::Restore { directory: directory.clone() })
                }
                (Phase::WritingConverted(_), Phase::Serving(_)) => Some(Command::ToObjects),
                _ => None,
            };
            runs[actor].has_acted = true;
            self.generation += u64::from(!matches!(runs[actor].command, Command::Erase { .. }));
            self.enter(next);
        }
        for run in runs.iter_mut().filter(|run| run.started_in.is_some()) {
            run.is_fulfilled |= match &run.command {
                Command::Deploy { .. } | Command::Rollback => run.has_acted,
                Command::Delete => matches!(self.phase, Phase::Deleted),
                Command::Erase { key } => self.serving().is_some_and(|now| !now.values.contains_key(key)),
                Command::Restore { .. } | Command::ToObjects => completed.as_ref() == Some(&run.command),
                Command::Backup { .. } | Command::Abort { .. } => true,
            };
        }
        Ok(())
    }

    /// The next phase, if `run` may cause the change to `seen`.
    fn transition(&self, run: &Run, seen: &Observation) -> Option<Phase> {
        let is_first = !run.has_acted;
        // The scope of a workload may change only while it has no state.
        let keeps_state = |old: &Snapshot, new: &Snapshot| {
            old.values == new.values && (old.has_objects == new.has_objects || old.values.is_empty())
        };
        let Observation::Serving(new) = seen else {
            return match (&run.command, &self.phase, seen) {
                // A delayed deletion must not remove what a later deploy or restore has created.
                (Command::Delete, Phase::Serving(_), Observation::Deleted) if self.is_current(run) => {
                    Some(Phase::Deleted)
                }
                // A restore that another run has completed must not start again and discard later writes.
                (
                    Command::Restore { directory },
                    Phase::Serving(_) | Phase::Deleted,
                    Observation::Restoring,
                ) if is_first && !run.is_fulfilled => Some(Phase::Restoring { directory: directory.clone() }),
                (Command::ToObjects, Phase::Serving(old), Observation::Converting) if is_first => {
                    Some(Phase::Converting(old.clone()))
                }
                (Command::ToObjects, Phase::Converting(old), Observation::Restoring) => {
                    Some(Phase::WritingConverted(old.clone()))
                }
                (
                    Command::Abort { lock },
                    Phase::Restoring { .. } | Phase::WritingConverted(_),
                    Observation::Deleted,
                ) if *lock == Some(self.locks) => Some(Phase::Deleted),
                _ => None,
            };
        };
        let is_allowed = match (&run.command, &self.phase) {
            (Command::Deploy { release }, Phase::Serving(old)) => {
                is_first && new.release == *release && keeps_state(old, new)
            }
            (Command::Deploy { release }, Phase::Deleted) => {
                is_first && new.release == *release && new.values.is_empty()
            }
            (Command::Rollback, Phase::Serving(old)) => {
                let has_run = self.history.iter().flatten().any(|earlier| earlier.release == new.release);
                is_first && has_run && keeps_state(old, new)
            }
            (Command::Erase { key }, Phase::Serving(old)) => {
                let mut erased = old.clone();
                erased.values.remove(key);
                is_first && *new == erased
            }
            (Command::Restore { directory }, Phase::Restoring { directory: running }) => {
                directory == running && self.backup_may_contain(directory, new)
            }
            (Command::ToObjects, Phase::WritingConverted(old)) => {
                *new == Snapshot { has_objects: true, ..old.clone() }
            }
            (Command::Abort { lock }, Phase::Converting(old)) => *lock == Some(self.locks) && new == old,
            _ => false,
        };
        is_allowed.then(|| Phase::Serving(new.clone()))
    }
}
