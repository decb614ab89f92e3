//! Creates an API token that is restricted to some workloads, or that expires.

use serde::{Deserialize, Serialize};

use super::CreateAccessToken;
use crate::access::AccessError;
use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;
use crate::token_limits::{TOKEN_WORKLOADS_MAX, TokenLimits};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateLimitedToken {
    /// The token without its limits.
    pub token: CreateAccessToken,
    pub limits: TokenLimits,
}

impl Operation for CreateLimitedToken {
    fn level(&self) -> FormatLevel {
        self.limits.level().max(self.token.level())
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let CreateLimitedToken { token: CreateAccessToken { name, role, digest }, limits } = self.clone();
        if limits.workloads.len() > TOKEN_WORKLOADS_MAX {
            return Err(AccessError::TooManyWorkloads.into());
        }
        state.access.create(name.clone(), role, digest, context.index)?;
        state.access.set_limits([(name.clone(), limits)].into());
        state.record_event(context.index, Event::TokenCreated { name, role });
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!(
            "create the token {}, of a {}{}",
            self.token.name, self.token.role, self.limits
        ))
    }
}
