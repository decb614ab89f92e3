//! Undeploys a workload, if it is deployed, and deletes its state as of this entry.

use serde::{Deserialize, Serialize};

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteState {
    /// The workload.
    pub name: String,
}

impl Operation for DeleteState {
    fn level(&self) -> FormatLevel {
        FormatLevel(3)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.restores.check_delete(&self.name)?;
        state.delete_state(context.index, &self.name);
        state.forget_deleted_applications();
        Ok(ControlOutcome::Done)
    }

    fn workload(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("undeploy {0}, and delete the state of {0}", self.name))
    }
}
