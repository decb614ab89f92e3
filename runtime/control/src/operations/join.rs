//! Adds a node and consumes its join token. The node's credentials are recorded, so that it can retry.

use super::add_member::{describe_join, join_event};
use crate::level::FormatLevel;
use crate::member::JoinMember;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

impl Operation for JoinMember {
    fn level(&self) -> FormatLevel {
        FormatLevel(4)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let JoinMember { member, by } = self;
        let node = member.node;
        if state.members.contains_key(&node) && state.has_joined(node, by) {
            // A retry after a lost reply, so no event is needed.
            state.check_not_switching_certificates()?;
            state.update_member(member.clone())?;
            state.tokens.remove(&by.token);
            return Ok(ControlOutcome::Done);
        }
        state.add_member(member.clone(), by.token)?;
        state.joined.insert(node, *by);
        state.record_event(context.index, join_event(member));
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(describe_join(&self.member))
    }
}
