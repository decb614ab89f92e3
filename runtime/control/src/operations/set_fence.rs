//! Sets or lifts a [write fence](crate::Fences).

use serde::{Deserialize, Serialize};

use crate::legacy;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetFence {
    /// The workload, or `None` for the whole cluster.
    pub workload: Option<String>,
    /// The random ID of the fence to set, or `None` to lift the fence. A log index would repeat in a copy of
    /// the cluster.
    pub id: Option<u64>,
}

impl Operation for SetFence {
    fn level(&self) -> FormatLevel {
        legacy::FENCES
    }

    fn apply(
        &self,
        state: &mut ControlState,
        _: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let fences = &mut state.fences;
        // A repeated command keeps the first ID, which tells a restore that no handler has written since.
        let Some(name) = &self.workload else {
            fences.cluster = self.id.map(|id| fences.cluster.unwrap_or(id));
            return Ok(ControlOutcome::Done);
        };
        if !state.workloads.contains_key(name) && !fences.workloads.contains_key(name) {
            return Err(ControlRejection::UnknownWorkload { name: name.clone() });
        }
        if let Some(id) = self.id {
            fences.workloads.entry(name.clone()).or_insert(id);
        } else {
            fences.workloads.remove(name);
        }
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let verb = if self.id.is_some() { "fence" } else { "unfence" };
        plain_summary(format!("{verb} {}", self.workload.as_deref().unwrap_or("the cluster")))
    }
}
