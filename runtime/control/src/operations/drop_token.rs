//! Deletes an expired join token.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropToken {
    /// The digest of the token's secret.
    pub token: Digest,
}

impl Operation for DropToken {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        _context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.tokens.remove(&self.token);
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary("delete an expired join token")
    }
}
