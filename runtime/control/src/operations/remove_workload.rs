//! Undeploys a workload, and retains its state.

use serde::{Deserialize, Serialize};

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveWorkload {
    pub name: String,
}

impl Operation for RemoveWorkload {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.undeploy(context.index, &self.name)?;
        Ok(ControlOutcome::Done)
    }

    fn workload(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("undeploy {}", self.name))
    }
}
