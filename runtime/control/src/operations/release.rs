//! Lets a quarantined node own shards again.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub node: NodeId,
}

impl Operation for Release {
    fn level(&self) -> FormatLevel {
        FormatLevel(2)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let node = self.node;
        state.member_mut(node)?;
        state.exclusions.release(node)?;
        state.record_event(context.index, Event::NodeReleased { node });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("release node {} from quarantine", self.node))
    }
}
