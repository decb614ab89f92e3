//! Records a weigher failure. The previous weights remain.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeigherFailed {
    /// The weigher that failed.
    pub component: Digest,
    /// A human-readable reason.
    pub reason: String,
}

impl Operation for WeigherFailed {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let WeigherFailed { component, reason } = self.clone();
        state.weigher_mut(component)?.alarm = Some(reason.clone());
        state.record_event(context.index, Event::WeigherFailed { component, reason });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let summary = format!("record a weigher failure: {}", self.reason);
        Some((summary, Some(self.component)))
    }
}
