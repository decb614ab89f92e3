//! Updates a member that has restarted with different addresses, zone, capacity or disk.

use super::add_member::zone_suffix;
use crate::events::Event;
use crate::level::FormatLevel;
use crate::member::Member;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateMember {
    /// The member's description of itself. The status is ignored.
    pub member: Member,
}

impl Operation for UpdateMember {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.update_member(self.member.clone())?;
        state.record_event(context.index, Event::MemberChanged { node: self.member.node });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let Member { node, disk, addresses, zone, capacity, .. } = &self.member;
        let (address, zone) = (&addresses.http, zone_suffix(zone));
        plain_summary(format!("start node {node} with disk {disk} at {address}{zone}, capacity {capacity}"))
    }
}
