//! Sets the weigher.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;
use crate::weigher::WeigherState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWeigher {
    /// The digest of the weigher's component.
    pub component: Digest,
}

impl Operation for SetWeigher {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let component = self.component;
        state.weigher = Some(WeigherState { component, weights_since: 0, alarm: None });
        state.weigher_config.clear();
        state.record_event(context.index, Event::WeigherSet { component });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        Some(("set the weigher".into(), Some(self.component)))
    }
}
