//! Sets or removes secrets of a workload.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::level::{self, FormatLevel};
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::secrets::SealedValue;
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSecrets {
    pub workload: String,
    /// The secrets to set, by name.
    pub set: BTreeMap<String, SealedValue>,
    /// The names of the secrets to remove.
    pub remove: BTreeSet<String>,
}

impl Operation for ChangeSecrets {
    fn level(&self) -> FormatLevel {
        let has_missing = self.set.values().any(SealedValue::is_missing);
        FormatLevel(if has_missing { 12 } else { 8 }).max(level::required_by_name(&self.workload))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        state.secrets.change(&self.workload, context.index, self.set.clone(), &self.remove)?;
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let describe = |what: &str, names: Vec<&String>| {
            (!names.is_empty()).then(|| {
                let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
                format!("{what} {}", names.join(", "))
            })
        };
        let (required, set) = self.set.keys().partition(|name| self.set[*name].is_missing());
        let parts = [
            describe("set", set),
            describe("require", required),
            describe("remove", self.remove.iter().collect()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        plain_summary(format!("secrets of {}: {}", self.workload, parts.join("; ")))
    }
}
