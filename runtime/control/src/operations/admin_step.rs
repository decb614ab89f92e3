//! Steps of [admin operations](crate::admin_operations).
//!
//! ```text
//! backup      Begin --> (shards are read, and the backup is stored) --> CommitBackup
//! restore     Begin --> (rows are written) --> RestoreChange::End
//! to-objects  Begin --> (a backup) --> RestoreConverted --> (rows are written) --> RestoreChange::End
//! ```
//!
//! [`RetainForBackup`] and [`RestoreChange`] also start an operation without [`AdminStep::Begin`]. Older
//! clients use such implicit operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;

use super::restore::workload_from_saved;
use super::{DeleteState, RetainForBackup};
use crate::admin_operations::{
    AdminOperation, AdminOperations, Conversion, EndReason, INVOCATION_BYTES_MAX, Invocation, OperationError,
    OperationKind, ReshardPhase,
};
use crate::events::Event;
use crate::legacy;
use crate::level::{self, FormatLevel};
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::restores::{RestoreChange, RestoreError};
use crate::state::ControlState;

/// A step of an admin operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminStep {
    /// Starts an operation, or joins the same one if it is running.
    Begin {
        /// The last control log index that the client had seen when it started. The entry is rejected if a
        /// workload that it locks has changed since, so a client needs no lock while it validates input or
        /// prompts.
        since: u64,
        /// The client's command line.
        invocation: Invocation,
        /// The first effect of the operation.
        first: FirstStep,
    },
    /// Begins the restore of a workload's converted rows.
    RestoreConverted {
        /// The ID of the conversion operation.
        operation: u64,
        /// The backup that has the original rows.
        backup: Digest,
        /// The metadata of the converted workload, keyed by workload name.
        names: BTreeMap<String, SavedWorkloadState>,
    },
    /// Completes an older client's backup. Success proves that no state was deleted or restored since it
    /// began.
    Complete {
        /// The ID of the backup operation.
        operation: u64,
    },
    /// Aborts an operation, and undoes it as far as possible.
    Abort { operation: u64 },
    /// Ends a backup that was not renewed in time.
    Expire {
        /// The ID of the backup operation.
        operation: u64,
    },
    /// Deletes a workload's state, unless the workload has changed since the client's command started.
    DeleteState {
        /// The last control log index that the client had seen when it started.
        since: u64,
        deletion: DeleteState,
    },
    /// Records that a backup is stored. Its client has checked that the operation was still running after the
    /// last read, so a later deletion or expiry does not matter.
    CommitBackup {
        operation: u64,
        /// The current time in milliseconds since 1970, or `None` if the backup lacks shards.
        unix_ms: Option<u64>,
    },
}

/// The first effect of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstStep {
    /// Retains delivered messages for a backup.
    Backup(RetainForBackup),
    /// Begins a restore.
    Restore(RestoreChange),
    /// Undeploys the workload that is to be converted.
    ToObjects(StartConversion),
}

/// The first step of `to-objects`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartConversion {
    pub name: String,
    /// A random number that identifies the client's run.
    pub token: u64,
}

impl FirstStep {
    fn operation(&self) -> &dyn Operation {
        match self {
            FirstStep::Backup(retain) => retain,
            FirstStep::Restore(change) => change,
            FirstStep::ToObjects(start) => start,
        }
    }
}

impl Operation for AdminStep {
    fn level(&self) -> FormatLevel {
        match self {
            AdminStep::Begin { first, .. } => first.operation().level().max(legacy::OPERATIONS),
            AdminStep::RestoreConverted { names, .. } => {
                names.iter().map(level::required_by_saved).fold(legacy::OPERATIONS, FormatLevel::max)
            }
            AdminStep::CommitBackup { .. } => legacy::BACKUP_COMMITS,
            _ => legacy::OPERATIONS,
        }
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        match self {
            AdminStep::Begin { since, invocation, first } => {
                let parts = invocation.directory.iter().chain(&invocation.options);
                if parts.map(|part| part.len() + 1).sum::<usize>() > INVOCATION_BYTES_MAX {
                    return Err(invalid(format!("the command line exceeds {INVOCATION_BYTES_MAX} bytes")));
                }
                (context.last_seen_index, context.invocation) = (Some(*since), invocation.clone());
                return first.operation().apply(state, context);
            }
            AdminStep::RestoreConverted { operation, backup, names } => {
                state.restore_converted(context, *operation, *backup, names)?;
            }
            AdminStep::Complete { operation } => {
                state.end_backup(context.index, *operation, EndReason::Completed)?
            }
            AdminStep::CommitBackup { operation, unix_ms } => {
                state.operations_mut().complete_overtaken_backup(*operation);
                state.end_backup(context.index, *operation, EndReason::Completed)?;
                state.last_backup_unix_ms = unix_ms.or(state.last_backup_unix_ms);
            }
            AdminStep::DeleteState { since, deletion } => {
                state.check_unchanged(&[&deletion.name], *since)?;
                return deletion.apply(state, context);
            }
            AdminStep::Abort { operation } => state.abort(context.index, *operation)?,
            AdminStep::Expire { operation } => {
                state.end_backup(context.index, *operation, EndReason::Expired)?
            }
        }
        Ok(ControlOutcome::Done)
    }

    fn workload(&self) -> Option<&str> {
        match self {
            AdminStep::DeleteState { deletion, .. } => deletion.workload(),
            _ => None,
        }
    }

    fn changes_access(&self) -> bool {
        match self {
            AdminStep::Begin { first, .. } => first.operation().changes_access(),
            AdminStep::RestoreConverted { .. } | AdminStep::Abort { .. } | AdminStep::DeleteState { .. } => {
                true
            }
            AdminStep::Complete { .. } | AdminStep::CommitBackup { .. } | AdminStep::Expire { .. } => false,
        }
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        match self {
            AdminStep::Begin { first, .. } => first.operation().audit_summary(),
            AdminStep::RestoreConverted { operation, backup, .. } => {
                Some((format!("write the converted rows of operation {operation}"), Some(*backup)))
            }
            AdminStep::DeleteState { deletion, .. } => deletion.audit_summary(),
            AdminStep::Abort { operation } => plain_summary(format!("abort operation {operation}")),
            AdminStep::Complete { .. } | AdminStep::CommitBackup { .. } | AdminStep::Expire { .. } => None,
        }
    }
}

impl Operation for StartConversion {
    fn level(&self) -> FormatLevel {
        legacy::OPERATIONS
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let StartConversion { name, token } = self;
        if state.admin_operations.by_token(*token).is_some() {
            return Ok(ControlOutcome::Done);
        }
        state.admin_operations.check_unlocked(name)?;
        let workload = state
            .workloads
            .get(name)
            .ok_or_else(|| ControlRejection::UnknownWorkload { name: name.clone() })?;
        let labels = state.exclusions.required_by(name).cloned().unwrap_or_default();
        let conversion = Conversion {
            token: *token,
            name: name.clone(),
            was_paused: state.paused.contains(name),
            original: Some(workload.to_saved(labels)),
            restore: None,
        };
        state.start_operation(context, OperationKind::ToObjects(Box::new(conversion)))?;
        state.undeploy(context.index, name)?;
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("undeploy {} to convert it to objects", self.name))
    }
}

fn invalid(reason: String) -> ControlRejection {
    OperationError::Invalid { reason }.into()
}

impl ControlState {
    pub(crate) fn operations_mut(&mut self) -> &mut AdminOperations {
        Arc::make_mut(&mut self.admin_operations)
    }

    /// Starts an operation at this entry. Below [`legacy::OPERATIONS`] it does nothing.
    pub(crate) fn start_operation(
        &mut self,
        context: &ApplyContext,
        kind: OperationKind,
    ) -> Result<(), ControlRejection> {
        if self.level() < legacy::OPERATIONS {
            return Ok(());
        }
        self.admin_operations.check_start(&kind)?;
        if let Some(seen_index) = context.last_seen_index {
            self.check_unchanged(&kind.workloads(), seen_index)?;
            let mut recent = self.admin_operations.ended().filter(|record| record.index > seen_index);
            if let Some(record) = recent.find(|record| kind.conflicts_with(&record.operation.kind)) {
                let subject =
                    record.operation.kind.workloads().first().map_or("a workload", |name| name).to_owned();
                return Err(OperationError::Outdated { subject }.into());
            }
        }
        let operation = AdminOperation { id: context.index, kind, invocation: context.invocation.clone() };
        self.operations_mut().start(operation);
        Ok(())
    }

    /// Checks that none of these workloads was deployed, rolled back, deleted or restored after
    /// `since_index`.
    fn check_unchanged(&self, names: &[&str], since_index: u64) -> Result<(), OperationError> {
        let changed_name = names.iter().find(|name| {
            let activation = self.workloads.get(**name).map_or(0, |workload| workload.activation);
            activation.max(self.erasures.last(name)).max(self.admin_operations.unlocked_at(name))
                > since_index
        });
        changed_name.map_or(Ok(()), |name| Err(OperationError::Outdated { subject: (*name).to_owned() }))
    }

    /// Returns the error for a restore that cannot begin because a different one is running.
    pub(crate) fn restore_conflict_error(&self) -> ControlRejection {
        let Some(running_restore) = self.admin_operations.restoring() else {
            return RestoreError::Another.into();
        };
        let activity = "only one restore runs at a time, and another backup is being restored, or the same one \
                        with other options";
        OperationError::Locked { id: running_restore.id, activity: activity.to_owned() }.into()
    }

    /// Registers in `admin_operations` a restore that began before the cluster reached the format level
    /// [`legacy::OPERATIONS`].
    pub(crate) fn adopt_restore(&mut self) {
        let restores = &self.restores;
        let Some(restore) = &restores.under_way else { return };
        let workloads = restores.is_partial().then(|| restore.names.keys().cloned().collect());
        let kind = OperationKind::Restore { backup: restore.backup, workloads };
        let operation = AdminOperation { id: restore.number, kind, invocation: Invocation::default() };
        self.operations_mut().start(operation);
    }

    /// Ends the operation that runs a restore.
    pub(crate) fn end_restore_operation(&mut self, index: u64, restore: u64, end_reason: EndReason) {
        let table = Arc::clone(&self.admin_operations);
        let Some(operation) = table.running().find(|operation| operation.restore() == Some(restore)) else {
            return;
        };
        // A restore pauses timers because the source cluster may still run them. A conversion has no source
        // cluster, so resume them.
        if let OperationKind::ToObjects(conversion) = &operation.kind
            && !conversion.was_paused
        {
            self.paused.remove(&conversion.name);
        }
        self.operations_mut().end(operation.id, index, end_reason);
    }

    fn restore_converted(
        &mut self,
        context: &ApplyContext,
        id: u64,
        backup: Digest,
        names: &BTreeMap<String, SavedWorkloadState>,
    ) -> Result<(), ControlRejection> {
        let OperationKind::ToObjects(conversion) = &self.admin_operations.get(id)?.kind else {
            return Err(invalid(format!("operation {id} is not a conversion to objects")));
        };
        if !names.keys().eq([&conversion.name]) {
            return Err(invalid(format!("operation {id} may restore only {}", conversion.name)));
        }
        if !self.check_partial_restore(backup, names, None)? {
            return Ok(());
        }
        self.begin_partial_restore(context.index, backup, names);
        if let Some(OperationKind::ToObjects(conversion)) = self.operations_mut().kind_mut(id) {
            conversion.restore = Some(context.index);
        }
        Ok(())
    }

    /// Ends a backup. Repeating the step succeeds, because its reply may have been lost.
    fn end_backup(&mut self, index: u64, id: u64, end_reason: EndReason) -> Result<(), ControlRejection> {
        if self.admin_operations.end_reason(id) == Some(end_reason) {
            return Ok(());
        }
        let backup = self.admin_operations.get(id)?.clone();
        if !backup.kind.is_backup() {
            return Err(invalid(format!("operation {id} is not a backup")));
        }
        self.release_backup(&backup, index, end_reason);
        Ok(())
    }

    fn abort(&mut self, index: u64, id: u64) -> Result<(), ControlRejection> {
        if self.admin_operations.end_reason(id) == Some(EndReason::Aborted) {
            return Ok(());
        }
        let operation = self.admin_operations.get(id)?.clone();
        // The backup of a conversion uses the same directory.
        let is_nested = |other: &&AdminOperation| {
            let directory = &operation.invocation.directory;
            other.id > id
                && other.kind.is_backup()
                && directory.is_some()
                && other.invocation.directory == *directory
        };
        let nested_operation =
            self.admin_operations.running().find(is_nested).filter(|_| !operation.kind.is_backup());
        if let Some(backup) = nested_operation.map(|backup| backup.id) {
            self.end_backup(index, backup, EndReason::Aborted)?;
        }
        match (operation.restore(), operation.kind) {
            (Some(restore), _) => self.abort_restore(index, restore),
            (None, OperationKind::ToObjects(conversion)) => self.redeploy_original(index, id, *conversion),
            (None, OperationKind::Reshard(reshard)) if reshard.phase == ReshardPhase::Switched => {
                Err(invalid(format!("operation {id} has already switched to the new layout")))
            }
            (None, OperationKind::Reshard(_)) => self.end_reshard(index, id),
            (None, _) => self.end_backup(index, id, EndReason::Aborted),
        }
    }

    /// Ends the operation whose staged restore was discarded.
    pub(super) fn abort_staged_operation(&mut self, index: u64) -> Result<(), ControlRejection> {
        let Some(AdminOperation { id, kind, .. }) = self.admin_operations.restoring().cloned() else {
            return Ok(());
        };
        match kind {
            OperationKind::ToObjects(conversion) => self.redeploy_original(index, id, *conversion)?,
            _ => self.operations_mut().end(id, index, EndReason::Aborted),
        }
        Ok(())
    }

    /// Aborts a conversion whose workload still has its original state.
    fn redeploy_original(
        &mut self,
        index: u64,
        id: u64,
        conversion: Conversion,
    ) -> Result<(), ControlRejection> {
        let Conversion { name, original, .. } = conversion;
        let missing_error = || invalid(format!("operation {id} has no versions of {name}"));
        let original = original.ok_or_else(missing_error)?;
        let labels = original.require_labels.clone();
        let workload = workload_from_saved(index, original).ok_or_else(missing_error)?;
        let (version, component) = (workload.current.version, workload.current.spec.component);
        self.reinstate(name.clone(), workload, labels);
        self.record_event(index, Event::Deployed { name, version, component });
        self.operations_mut().end(id, index, EndReason::Aborted);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
