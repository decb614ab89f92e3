//! Deploys or replaces a workload. While the workload requires labels, only nodes that have them may own
//! shards.

use serde::{Deserialize, Serialize};
use shardloom_protocol::workload::WorkloadSpec;

use crate::exclusions::Labels;
use crate::level::{self, FormatLevel};
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployOnLabels {
    pub name: String,
    pub spec: Box<WorkloadSpec>,
    /// As for [`DeployWorkload`](super::DeployWorkload).
    pub replaces: u64,
    /// The labels that shard owners must have.
    pub labels: Labels,
}

impl Operation for DeployOnLabels {
    fn level(&self) -> FormatLevel {
        level::required_by_spec(&self.spec).max(level::required_by_name(&self.name)).max(FormatLevel(2))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.deploy(context, &self.name, &self.spec, self.replaces, self.labels.clone())
    }

    fn workload(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let labels: Vec<String> = self.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let summary = format!("deploy {} with required labels {}", self.name, labels.join(", "));
        Some((summary, Some(self.spec.component)))
    }
}
