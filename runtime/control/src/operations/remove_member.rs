//! Removes a node permanently, at an operator's request.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::events::Event;
use crate::legacy;
use crate::level::FormatLevel;
use crate::member::MembershipState;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveMember {
    pub node: NodeId,
    /// Whether to proceed even if shards lose their last live replica.
    pub force: bool,
}

impl Operation for RemoveMember {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let RemoveMember { node, force } = *self;
        let membership_state = state.member_mut(node)?.standing;
        let has_member_checks = state.level() >= legacy::MEMBER_CHECKS;
        if has_member_checks && membership_state != MembershipState::Pending {
            state.check_other_active_member(node)?;
        }
        let shards = if has_member_checks {
            state.committed_or_pending_replica_count(node)
        } else {
            state.committed_replica_count(node)
        };
        if shards > 0 && !force {
            return Err(ControlRejection::HoldsData { node, shards });
        }
        let shards = state.shards_moving_only_to(node);
        if shards > 0 && has_member_checks {
            return Err(ControlRejection::ShardsComing { node, shards });
        }
        state.members.remove(&node);
        state.removed.insert(node);
        state.joined.remove(&node);
        state.unreachable.remove(&node);
        state.decided.remove(&node);
        state.forget_certificate(node);
        state.exclusions.remove_member(node);
        state.record_event(context.index, Event::MemberRemoved { node });
        Ok(ControlOutcome::Done)
    }

    fn changes_access(&self) -> bool {
        true
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let by_force = if self.force { " by force, accepting data loss" } else { "" };
        plain_summary(format!("remove node {}{by_force}", self.node))
    }
}
