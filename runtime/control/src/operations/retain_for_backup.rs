//! Until when one backup needs the messages whose arrival is confirmed.

use serde::{Deserialize, Serialize};

use super::retain_messages::RetainMessages;
use crate::admin_operations::{AdminOperation, BACKUPS_MAX, Ending, OperationError, OperationKind};
use crate::level::Level;
use crate::operation::{About, Entry, Operation};
use crate::outcome::{Outcome, Refused};
use crate::state::ControlState;

/// As [`RetainMessages`], for a backup that says when it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainForBackup {
    /// The number that it has drawn.
    pub backup: u64,
    /// Until then, in milliseconds since 1970, by the cluster's time; none once it has ended.
    pub until: Option<u64>,
}

impl Operation for RetainForBackup {
    fn level(&self) -> Level {
        Level(9)
    }

    fn apply(&self, state: &mut ControlState, entry: &mut Entry) -> Result<Outcome, Refused> {
        state.track_backup(entry, self)?;
        match self.until {
            Some(until) => state.backups.insert(self.backup, until),
            None => state.backups.remove(&self.backup),
        };
        if state.backups.len() > BACKUPS_MAX
            && let Some((&oldest, &until)) = state.backups.iter().min_by_key(|(_, until)| **until)
        {
            state.backups.remove(&oldest);
            return RetainMessages { until }.apply(state, entry);
        }
        Ok(Outcome::Done)
    }

    fn about(&self) -> Option<About> {
        None
    }
}

impl ControlState {
    /// Starts, renews or releases the admin operation of a backup.
    fn track_backup(&mut self, entry: &Entry, retain: &RetainForBackup) -> Result<(), Refused> {
        let token = retain.backup;
        let running = self.admin_operations.by_token(token).filter(|operation| operation.kind.is_backup());
        match (running.map(|operation| operation.id), retain.until) {
            (Some(id), Some(renewed)) => {
                if let Some(OperationKind::Backup { until, .. }) = self.operations_mut().kind_mut(id) {
                    *until = renewed;
                }
            }
            (Some(id), None) => self.operations_mut().forget(id),
            (None, Some(until)) => {
                // A client starts over with the same token after it was superseded, but not after an abort.
                let last =
                    self.admin_operations.ended().rfind(|ended| ended.operation.kind.token() == Some(token));
                if let Some(ended) = last.filter(|ended| ended.ending == Ending::Aborted) {
                    return Err(
                        OperationError::Stale { id: ended.operation.id, ending: Some(ended.ending) }.into()
                    );
                }
                self.start_operation(entry, OperationKind::Backup { token, until })?;
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Ends all backups, because the entry `index` deletes or replaces state.
    pub(crate) fn supersede_backups(&mut self, index: u64) {
        let running = self.admin_operations.running().filter(|operation| operation.kind.is_backup());
        for backup in running.cloned().collect::<Vec<_>>() {
            self.release_backup(&backup, index, Ending::Superseded);
        }
    }

    /// Ends a backup at the entry `index`, and releases the messages that it retains.
    pub(crate) fn release_backup(&mut self, backup: &AdminOperation, index: u64, ending: Ending) {
        // Older clients send no directory. They do not learn that they were superseded, and keep copying.
        let is_copying = ending == Ending::Superseded && backup.invocation.directory.is_none();
        if let Some(token) = backup.kind.token().filter(|_| !is_copying) {
            self.backups.remove(&token);
        }
        self.operations_mut().end(backup.id, index, ending);
    }

    /// Until when some backup needs messages whose arrival is confirmed, in milliseconds since 1970.
    pub fn messages_retained_until(&self) -> u64 {
        self.backups.values().copied().fold(self.level_7.messages_retained_until, u64::max)
    }
}
