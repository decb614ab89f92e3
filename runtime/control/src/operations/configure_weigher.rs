//! Sets the weigher together with its configuration.

use serde::{Deserialize, Serialize};

use super::SetWeigher;
use crate::legacy;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;
use crate::weigher::WeigherConfig;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigureWeigher {
    pub weigher: SetWeigher,
    pub config: WeigherConfig,
}

impl Operation for ConfigureWeigher {
    fn level(&self) -> FormatLevel {
        legacy::LOAD_REPORTS
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let outcome = self.weigher.apply(state, context)?;
        state.weigher_config = self.config.clone();
        Ok(outcome)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        self.weigher.audit_summary()
    }
}
