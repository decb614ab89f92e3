//! Adds or drains a node, at an operator's request.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::events::Event;
use crate::legacy;
use crate::level::FormatLevel;
use crate::member::MembershipState;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMemberStatus {
    pub node: NodeId,
    /// The new status.
    pub standing: MembershipState,
}

impl Operation for SetMemberStatus {
    fn level(&self) -> FormatLevel {
        self.standing.level()
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let SetMemberStatus { node, standing } = *self;
        let previous_state = state.member_mut(node)?.standing;
        if state.level() >= legacy::MEMBER_CHECKS && standing == MembershipState::Draining {
            if previous_state == MembershipState::Pending {
                return Err(ControlRejection::NotAdded { node });
            }
            state.check_other_active_member(node)?;
        }
        state.member_mut(node)?.standing = standing;
        state.record_event(context.index, Event::MemberStanding { node, standing });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let node = self.node;
        plain_summary(match self.standing {
            MembershipState::Active => format!("add node {node}"),
            MembershipState::Draining => format!("drain node {node}"),
            MembershipState::Pending => format!("mark node {node} as pending"),
        })
    }
}
