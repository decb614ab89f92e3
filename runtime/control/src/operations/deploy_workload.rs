//! Deploys or replaces a workload.

use serde::{Deserialize, Serialize};
use shardloom_protocol::workload::WorkloadSpec;

use crate::exclusions::Labels;
use crate::level::{self, FormatLevel};
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployWorkload {
    pub name: String,
    pub spec: WorkloadSpec,
    /// The expected `activation` of the deployment to replace, or 0 if the workload is not deployed. The
    /// deploy fails with a conflict if the current value differs.
    pub replaces: u64,
}

impl Operation for DeployWorkload {
    fn level(&self) -> FormatLevel {
        level::required_by_spec(&self.spec).max(level::required_by_name(&self.name))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.deploy(context, &self.name, &self.spec, self.replaces, Labels::new())
    }

    fn workload(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let suffix = if self.replaces == 0 { "" } else { ", replacing the previous version" };
        Some((format!("deploy {}{suffix}", self.name), Some(self.spec.component)))
    }
}
