//! Records that a member has stopped or resumed responding to the leader. The leader writes this so that
//! every node can report what happened, and when.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReachable {
    pub node: NodeId,
    pub reachable: bool,
}

impl Operation for SetReachable {
    fn level(&self) -> FormatLevel {
        FormatLevel(5)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let SetReachable { node, reachable } = *self;
        state.member_mut(node)?;
        let unreachable = &mut state.unreachable;
        // Two leaders may have written the same change.
        let is_new = if reachable { unreachable.remove(&node) } else { unreachable.insert(node) };
        if is_new {
            let event = if reachable { Event::NodeReturned { node } } else { Event::NodeSilent { node } };
            state.record_event(context.index, event);
        }
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}
