//! Adds a node and consumes its join token. From level 4, nodes join with [`JoinMember`](crate::JoinMember)
//! instead.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::member::Member;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddMember {
    pub member: Member,
    /// The digest of the node's join token, which must exist.
    pub token: Digest,
}

impl Operation for AddMember {
    fn level(&self) -> FormatLevel {
        self.member.standing.level()
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.add_member(self.member.clone(), self.token)?;
        state.record_event(context.index, join_event(&self.member));
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(describe_join(&self.member))
    }
}

/// Returns the event for a node that has joined.
pub(crate) fn join_event(member: &Member) -> Event {
    Event::MemberJoined { node: member.node, standing: member.standing }
}

/// Returns the audit text for a node that joins.
pub(crate) fn describe_join(member: &Member) -> String {
    format!("join as node {} at {}{}", member.node, member.addresses.http, zone_suffix(&member.zone))
}

/// Formats the zone as a suffix, which is empty if there is no zone.
pub(crate) fn zone_suffix(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(", zone {name}") }
}
