//! Replaces the layout of a workload that has objects, if that moves none of them.
//!
//! ```text
//! Lock --> (the owners run the new function on all stored keys) --> Commit
//! ```
//!
//! The invariant: while a lock holds, the workload writes only for keys that both functions map to the same
//! shard. A lock is a [`SetMovable`](crate::operations::SetMovable) mark with that exception, so a call that
//! writes for any other key clears it first. So does every change of the workload's versions or state. A lock
//! never blocks anything, which is why an interrupted deploy needs no cleanup.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{Layout, PoolLayout};
use shardloom_protocol::workload::StateScope;

use crate::command::ControlCommand;
use crate::legacy;
use crate::level::{FormatLevel, POOLS};
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;
use crate::versions::FunctionLock;

/// A step of a shard function's replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceFunction {
    /// Takes a [`FunctionLock`], in place of any earlier one.
    Lock { name: String, candidate: Option<Digest>, until: u64 },
    /// Gives all versions the new function, and applies a deploy, canary or rollback that uses it.
    Commit {
        /// The index of the `Lock` entry. The commit is rejected unless that lock still holds.
        lock: u64,
        change: Box<ControlCommand>,
    },
    /// Like `Lock`, for a layout with pools.
    LockLayout { name: String, candidate: Box<Layout>, until: u64 },
}

impl Operation for ReplaceFunction {
    fn level(&self) -> FormatLevel {
        match self {
            ReplaceFunction::Lock { .. } => legacy::FUNCTION_LOCKS,
            ReplaceFunction::LockLayout { .. } => POOLS,
            ReplaceFunction::Commit { change, .. } => change.level().max(legacy::FUNCTION_LOCKS),
        }
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        match self {
            ReplaceFunction::Lock { name, candidate, until } => {
                let pools = PoolLayout::default();
                state.lock_function(
                    name,
                    FunctionLock { index: context.index, candidate: *candidate, until: *until, pools },
                )
            }
            ReplaceFunction::LockLayout { name, candidate, until } => {
                let Layout { shard_function: candidate, pools } = Layout::clone(candidate);
                state.lock_function(
                    name,
                    FunctionLock { index: context.index, candidate, until: *until, pools },
                )
            }
            ReplaceFunction::Commit { lock, change } => state.commit_function(context, *lock, change),
        }
    }

    fn workload(&self) -> Option<&str> {
        match self {
            ReplaceFunction::Lock { name, .. } | ReplaceFunction::LockLayout { name, .. } => Some(name),
            ReplaceFunction::Commit { change, .. } => change.operation().workload(),
        }
    }

    fn changes_access(&self) -> bool {
        matches!(self, ReplaceFunction::Commit { .. })
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let ReplaceFunction::Commit { change, .. } = self else { return None };
        let (summary, component) = change.operation().audit_summary()?;
        Some((format!("{summary}, with a new shard function for all versions"), component))
    }
}

impl ReplaceFunction {
    /// Returns the step that takes a lock, in the oldest form that can express it.
    pub fn lock(name: String, layout: Layout, until: u64) -> ReplaceFunction {
        match layout.pools.is_default() {
            true => ReplaceFunction::Lock { name, candidate: layout.shard_function, until },
            false => ReplaceFunction::LockLayout { name, candidate: Box::new(layout), until },
        }
    }
}

impl From<ReplaceFunction> for ControlCommand {
    fn from(step: ReplaceFunction) -> ControlCommand {
        ControlCommand::ReplaceFunction(Box::new(step))
    }
}

impl ControlState {
    /// Returns a workload's lock, if it holds.
    pub fn function_lock(&self, name: &str) -> Option<FunctionLock> {
        self.function_locks.get(name).filter(|lock| self.movable.get(name) == Some(&lock.index)).cloned()
    }

    fn lock_function(&mut self, name: &str, lock: FunctionLock) -> Result<ControlOutcome, ControlRejection> {
        match self.placement(name).map(|placement| placement.state_scope) {
            None => return Err(ControlRejection::UnknownWorkload { name: name.to_owned() }),
            Some(StateScope::Shard) => return Err(ControlRejection::KeysStay { name: name.to_owned() }),
            Some(StateScope::Object) => {}
        }
        self.function_locks.retain(|other, lock| self.movable.get(other) == Some(&lock.index));
        self.movable.insert(name.to_owned(), lock.index);
        self.function_locks.insert(name.to_owned(), lock);
        Ok(ControlOutcome::Done)
    }

    fn commit_function(
        &mut self,
        context: &mut ApplyContext,
        lock_index: u64,
        change: &ControlCommand,
    ) -> Result<ControlOutcome, ControlRejection> {
        let name = match change {
            ControlCommand::DeployWorkload(deploy) => &deploy.name,
            ControlCommand::DeployOnLabels(deploy) => &deploy.name,
            ControlCommand::ChangeVersion(change) => &change.name,
            _ => {
                let reason = "invalid nested entry in a shard function change".into();
                return Err(ControlRejection::Malformed { reason });
            }
        };
        // A restore of the whole cluster writes rows without clearing the mark.
        let is_ours = |lock: &FunctionLock| {
            lock.index == lock_index && self.admin_operations.unlocked_at(name) < lock_index
        };
        let Some(lock) = self.function_lock(name).filter(is_ours) else {
            return Err(ControlRejection::KeysStay { name: name.clone() });
        };
        // The change sees the new function, so its own checks reject any other difference in placement.
        let workload = self.workloads.get(name).cloned();
        let left_layout =
            self.placement(name).filter(|_| workload.is_none()).map(|left| left.layout.to_layout());
        let layout = lock.layout().to_layout();
        match self.workloads.get_mut(name) {
            Some(workload) => workload.set_layout(&layout),
            None => self.leave_layout(name, layout),
        }
        let outcome = change.operation().apply(self, context);
        if outcome.is_ok() {
            self.function_locks.remove(name);
            // A backup records one function, but could contain objects that only the other one finds.
            self.supersede_backups(context.index);
        } else {
            self.workloads.extend(workload.map(|workload| (name.clone(), workload)));
            if let Some(layout) = left_layout {
                self.leave_layout(name, layout);
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests;
