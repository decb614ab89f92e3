//! Changes cluster-wide settings.

use serde::{Deserialize, Serialize};

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::settings::{Setting, SettingError};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSettings {
    /// The settings and their new values. Either all are applied, or none.
    pub values: Vec<(Setting, u64)>,
}

impl Operation for SetSettings {
    fn level(&self) -> FormatLevel {
        self.values.iter().map(|(setting, _)| setting.level()).max().unwrap_or(FormatLevel(1))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let bad = |bad: SettingError| ControlRejection::BadSetting { reason: bad.to_string() };
        state.settings.set(&self.values).map_err(bad)?;
        state.record_event(context.index, Event::SettingsChanged { values: self.values.clone() });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let value = |(setting, value): &(Setting, u64)| {
            format!("{}={}", setting.name(), setting.format_value(*value))
        };
        let values: Vec<String> = self.values.iter().map(value).collect();
        plain_summary(format!("set {}", values.join(", ")))
    }
}
