//! Revokes an API token.

use serde::{Deserialize, Serialize};

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeAccessToken {
    pub name: String,
}

impl Operation for RevokeAccessToken {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.access.revoke(&self.name)?;
        state.record_event(context.index, Event::TokenRevoked { name: self.name.clone() });
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("revoke the token {}", self.name))
    }
}
