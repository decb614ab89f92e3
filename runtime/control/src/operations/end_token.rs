//! Revokes an expired API token. Written by the leader.

use serde::{Deserialize, Serialize};

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndToken {
    pub name: String,
    /// The index of the entry that created the token. Another token may have reused the name since.
    pub since: u64,
}

impl Operation for EndToken {
    fn level(&self) -> FormatLevel {
        FormatLevel(9)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.access.expire(&self.name, self.since)?;
        state.record_event(context.index, Event::TokenRevoked { name: self.name.clone() });
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("revoke the expired token {}", self.name))
    }
}
