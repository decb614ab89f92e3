//! Prevents a node from owning shards until it is released.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    pub node: NodeId,
    /// A human-readable reason.
    pub reason: String,
}

impl Operation for Quarantine {
    fn level(&self) -> FormatLevel {
        FormatLevel(2)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let Quarantine { node, reason } = self.clone();
        state.member_mut(node)?;
        state.exclusions.start_quarantine(context.index, node, reason.clone(), &state.members)?;
        state.record_event(context.index, Event::NodeQuarantined { node, reason });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("quarantine node {}: {}", self.node, self.reason))
    }
}
