//! Limits the duration of leases (rule 17). See `protocol::lease::LeaseBound`.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::Term;

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundLeases {
    /// The term in which this was decided. The entry has no effect in any other term.
    pub term: Term,
    /// The maximum lease duration, in milliseconds.
    pub ms: u32,
}

impl Operation for BoundLeases {
    fn level(&self) -> FormatLevel {
        FormatLevel(4)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.leases.apply(context.term, self.term, self.ms);
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}
