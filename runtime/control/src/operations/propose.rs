//! The leader's proposal of new owners and replicas for shards. The index of this entry is their epoch (rule
//! 1).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_sharding::ids::{Epoch, NodeId};

use crate::events::{Event, ranges};
use crate::history::AbsenceReason;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Propose {
    /// Encoded with `sharding::map_codec::encode_changes`.
    pub changes: Bytes,
    /// The nodes that the leader treated as unavailable when it planned. Used only to explain the change in
    /// `why`.
    pub absent: BTreeMap<NodeId, AbsenceReason>,
}

impl Operation for Propose {
    fn level(&self) -> FormatLevel {
        self.absent.values().map(|absence| absence.level()).max().unwrap_or(FormatLevel(1))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let mut changes = state.decode_valid_changes(&self.changes)?;
        state.drop_changes_to_drained(&mut changes);
        context.changed = state.shards.apply_propose(context.index, &changes);
        state.record_change_reasons(&context.changed, &self.absent, false);
        let shards = ranges(context.changed.iter().copied());
        if !shards.is_empty() {
            state.record_event(context.index, Event::ShardsProposed { epoch: Epoch(context.index), shards });
        }
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}
