//! Creates a join token.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    /// The digest of the token's secret.
    pub token: Digest,
    /// The token's lifetime, in seconds.
    pub life_s: u32,
}

impl Operation for CreateToken {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.check_not_switching_certificates()?;
        state.tokens.insert(self.token, self.life_s);
        state.token_entries.retain(|token, _| state.tokens.contains_key(token));
        state.token_entries.insert(self.token, context.index);
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("create a join token, valid for {} s", self.life_s))
    }
}
