//! Repairs shards after an operator has accepted data loss. This is a proposal for which the committed
//! replicas that it names are sufficient, however few they are.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_sharding::ids::Epoch;
use shardloom_sharding::map_codec::decode_changes;
use shardloom_sharding::protocol::control::EmptyShardPolicy;

use crate::events::{Event, ranges};
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairShards {
    /// Encoded with `sharding::map_codec::encode_changes`.
    pub changes: Bytes,
    /// The policy for shards for which the proposal names no committed replica.
    pub nothing_left: EmptyShardPolicy,
}

impl Operation for RepairShards {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let changes = state.decode_valid_changes(&self.changes)?;
        context.changed = state.shards.apply_repair(context.index, &changes, self.nothing_left);
        state.record_change_reasons(&context.changed, &BTreeMap::new(), true);
        let shards = ranges(context.changed.iter().copied());
        state.record_event(context.index, Event::ShardsRepaired { epoch: Epoch(context.index), shards });
        tracing::warn!(index = context.index, nothing_left = ?self.nothing_left, shards = ?context.changed,
            "repaired shards after an operator accepted data loss");
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let shards = decode_changes(&self.changes).map_or(0, |changes| changes.len());
        let suffix = match self.nothing_left {
            EmptyShardPolicy::Reject => "",
            EmptyShardPolicy::StartEmpty => " and recreating shards with no replicas as empty",
        };
        plain_summary(format!("repair {shards} shard(s), accepting data loss{suffix}"))
    }
}
