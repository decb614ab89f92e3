//! Sets whether a deploy may map a workload's keys to other shards. This is allowed only while nothing is
//! written for the workload, so a writer clears the flag first.

use serde::{Deserialize, Serialize};

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMovable {
    /// The workload.
    pub name: String,
    pub movable: bool,
}

impl Operation for SetMovable {
    fn level(&self) -> FormatLevel {
        FormatLevel(5)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let SetMovable { name, movable } = self;
        if !movable {
            state.movable.remove(name);
        } else if state.workloads.contains_key(name) || state.left_by.contains_key(name) {
            state.movable.insert(name.clone(), context.index);
        } else {
            return Err(ControlRejection::UnknownWorkload { name: name.clone() });
        }
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}
