//! Removes the weigher, and resets every shard's weight to 1.

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

pub(crate) struct UnsetWeigher;

impl Operation for UnsetWeigher {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.weigher = None;
        state.weigher_config.clear();
        state.weights.fill(1);
        state.record_event(context.index, Event::WeigherUnset);
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary("unset the weigher")
    }
}
