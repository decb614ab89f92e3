//! The first entry of the control log, which creates the cluster.

use crate::bootstrap::BootstrapConfig;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

/// [`ControlState::apply`] handles the first entry itself, because there is no state yet.
impl Operation for BootstrapConfig {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        _state: &mut ControlState,
        _context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        Err(ControlRejection::AlreadyFounded)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("make the cluster, with {} shards", self.shard_count))
    }
}
