//! Sets how long senders retain acknowledged messages.

use serde::{Deserialize, Serialize};

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

/// A backup copies shards at different times. If it copied the receiver before a message arrived, and the
/// sender after the acknowledgement, the message would be in neither copy. Senders therefore retain their
/// messages while a backup runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainMessages {
    /// The end of the retention in cluster time, in milliseconds since 1970.
    pub until: u64,
}

impl Operation for RetainMessages {
    fn level(&self) -> FormatLevel {
        FormatLevel(7)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        _: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        // With concurrent backups, the later deadline wins.
        state.messages_retained_until = state.messages_retained_until.max(self.until);
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}
