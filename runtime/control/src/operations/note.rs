//! Records an action or a rejection that has no entry of its own. It changes only the audit log.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// A human-readable description.
    pub what: String,
    /// The component or backup that the action refers to.
    pub digest: Option<Digest>,
    /// The reason, if the action was rejected.
    pub refused: Option<String>,
}

impl Operation for Note {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        _state: &mut ControlState,
        _context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        match &self.refused {
            None => Ok(ControlOutcome::Done),
            Some(reason) => Err(ControlRejection::Noted { reason: reason.clone() }),
        }
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        Some((self.what.clone(), self.digest))
    }
}
