//! Stores the weigher's output: a weight for each shard.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::plan::WEIGHT_MAX;

use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWeights {
    /// The weigher that computed the weights. The entry is rejected if that weigher has been replaced.
    pub component: Digest,
    /// One weight per shard.
    pub weights: Vec<u32>,
}

impl Operation for SetWeights {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let component = self.component;
        let expected = state.weights.len();
        // The map may have grown while the weigher ran.
        let initial = state.founding.shard_count as usize;
        let weigher = state.weigher_mut(component)?;
        // The weigher's run has already checked this. Check again regardless of the writer, because the
        // planner relies on the log.
        let problem = if !(initial..=expected).contains(&self.weights.len()) {
            Some(format!("{} weights for {expected} shards", self.weights.len()))
        } else {
            let huge = self.weights.iter().find(|weight| **weight > WEIGHT_MAX);
            huge.map(|weight| format!("weight {weight} exceeds the maximum of {WEIGHT_MAX}"))
        };
        if let Some(reason) = problem {
            weigher.alarm = Some(reason.clone());
            return Err(ControlRejection::Malformed { reason });
        }
        weigher.weights_since = context.index;
        weigher.alarm = None;
        state.weights = self.weights.clone();
        state.weights.resize(expected, 1);
        state.record_event(context.index, Event::WeightsSet { component });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}
