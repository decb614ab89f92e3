//! Pauses or resumes a workload's timers and incoming messages.

use serde::{Deserialize, Serialize};

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPaused {
    /// The workload.
    pub name: String,
    pub paused: bool,
}

impl Operation for SetPaused {
    fn level(&self) -> FormatLevel {
        FormatLevel(6)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let SetPaused { name, paused } = self;
        if !state.workloads.contains_key(name) {
            return Err(ControlRejection::UnknownWorkload { name: name.clone() });
        }
        state.restores.check_deploy(name)?;
        let set = &mut state.paused;
        let is_new = if *paused { set.insert(name.clone()) } else { set.remove(name) };
        if is_new {
            let name = name.clone();
            state.record_event(
                context.index,
                if *paused { Event::Paused { name } } else { Event::Resumed { name } },
            );
        }
        Ok(ControlOutcome::Done)
    }

    fn workload(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!(
            "{} the timers and incoming messages of {}",
            if self.paused { "pause" } else { "resume" },
            self.name
        ))
    }
}
