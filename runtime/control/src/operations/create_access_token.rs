//! Creates an API token.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::access::TokenRole;
use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateAccessToken {
    pub name: String,
    pub role: TokenRole,
    /// The digest of the token's secret.
    pub digest: Digest,
}

impl Operation for CreateAccessToken {
    fn level(&self) -> FormatLevel {
        self.role.level()
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let CreateAccessToken { name, role, digest } = self.clone();
        state.access.create(name.clone(), role, digest, context.index)?;
        state.record_event(context.index, Event::TokenCreated { name, role });
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("create the token {}, of a {}", self.name, self.role))
    }
}
