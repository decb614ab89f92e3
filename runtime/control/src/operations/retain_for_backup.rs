//! Sets how long one backup needs acknowledged messages to be retained.

use serde::{Deserialize, Serialize};

use super::retain_messages::RetainMessages;
use crate::admin_operations::{AdminOperation, BACKUPS_MAX, EndReason, OperationError, OperationKind};
use crate::legacy;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

/// Like [`RetainMessages`], for a backup that reports when it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainForBackup {
    /// The random number that identifies the backup.
    pub backup: u64,
    /// The end of the retention in cluster time, in milliseconds since 1970, or `None` once the backup has
    /// ended.
    pub until: Option<u64>,
}

impl Operation for RetainForBackup {
    fn level(&self) -> FormatLevel {
        FormatLevel(9)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        // Clients treat a rejected renewal as an abort, and would not start over.
        if state.is_late_renewal(context, self) {
            return Ok(ControlOutcome::Done);
        }
        state.track_backup(context, self)?;
        match self.until {
            Some(expiry) => state.backups.insert(self.backup, expiry),
            None => state.backups.remove(&self.backup),
        };
        if state.backups.len() > BACKUPS_MAX
            && let Some((&oldest, &expiry)) = state.backups.iter().min_by_key(|(_, expiry)| **expiry)
        {
            state.backups.remove(&oldest);
            return RetainMessages { until: expiry }.apply(state, context);
        }
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}

impl ControlState {
    /// Returns whether `retain` renews a backup that has ended, and whose client starts each attempt
    /// explicitly. Only such clients report a directory. After an abort, a renewal is rejected instead.
    fn is_late_renewal(&self, context: &ApplyContext, retain: &RetainForBackup) -> bool {
        let is_renewal = retain.until.is_some() && context.last_seen_index.is_none();
        self.level() >= legacy::LATE_BACKUP_RENEWALS
            && is_renewal
            && self.admin_operations.by_token(retain.backup).is_none()
            && self.admin_operations.ended_by_token(retain.backup).is_some_and(|record| {
                record.ending != EndReason::Aborted && record.operation.invocation.directory.is_some()
            })
    }

    /// Starts, renews or releases the admin operation of a backup.
    fn track_backup(
        &mut self,
        context: &ApplyContext,
        retain: &RetainForBackup,
    ) -> Result<(), ControlRejection> {
        let token = retain.backup;
        let running_backup =
            self.admin_operations.by_token(token).filter(|operation| operation.kind.is_backup());
        match (running_backup.map(|operation| operation.id), retain.until) {
            (Some(id), Some(new_expiry)) => {
                if let Some(OperationKind::Backup { until: expiry, .. }) = self.operations_mut().kind_mut(id)
                {
                    *expiry = new_expiry;
                }
            }
            (Some(id), None) => self.operations_mut().forget(id),
            (None, Some(expiry)) => {
                // An older client starts over with the same token after it was superseded, but not after an
                // abort.
                let last = self.admin_operations.ended_by_token(token);
                if let Some(record) = last.filter(|record| record.ending == EndReason::Aborted) {
                    return Err(OperationError::Stale {
                        id: record.operation.id,
                        ending: Some(record.ending),
                    }
                    .into());
                }
                self.start_operation(context, OperationKind::Backup { token, until: expiry })?;
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Ends all backups, because the entry `index` deletes or replaces state.
    pub(crate) fn supersede_backups(&mut self, index: u64) {
        let running_backups = self.admin_operations.running().filter(|operation| operation.kind.is_backup());
        for backup in running_backups.cloned().collect::<Vec<_>>() {
            self.release_backup(&backup, index, EndReason::Superseded);
        }
    }

    /// Ends a backup at the entry `index`, and releases the messages that it retains.
    pub(crate) fn release_backup(&mut self, backup: &AdminOperation, index: u64, end_reason: EndReason) {
        // Older clients send no directory. They do not learn that they were superseded, and keep copying.
        let is_copying = end_reason == EndReason::Superseded && backup.invocation.directory.is_none();
        if let Some(token) = backup.kind.token().filter(|_| !is_copying) {
            self.backups.remove(&token);
        }
        self.operations_mut().end(backup.id, index, end_reason);
    }

    /// Returns the time until which any backup needs acknowledged messages, in milliseconds since 1970.
    pub fn messages_retained_until(&self) -> u64 {
        self.backups.values().copied().fold(self.messages_retained_until, u64::max)
    }
}
