//! Applies an operator's decision about a member, unless another decision was made after the request arrived.
//!
//! A request may have several steps, and continues after its client has given up. By then the client may have
//! sent a different decision to another node. The later decision wins.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use super::{RemoveMember, SetMemberStatus};
use crate::level::FormatLevel;
use crate::member::MembershipState;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    pub node: NodeId,
    /// The last index that the receiving node had applied when the request arrived.
    pub seen: u64,
    pub decision: Decision,
}

/// An operator's decision about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// Sets the member's status.
    Stand(MembershipState),
    /// Removes the member permanently.
    Remove {
        /// Whether to proceed even if shards lose their last live replica.
        force: bool,
    },
}

impl Decide {
    fn change(&self) -> Box<dyn Operation> {
        let node = self.node;
        match self.decision {
            Decision::Stand(status) => Box::new(SetMemberStatus { node, standing: status }),
            Decision::Remove { force } => Box::new(RemoveMember { node, force }),
        }
    }
}

impl Operation for Decide {
    fn level(&self) -> FormatLevel {
        FormatLevel(8)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let Decide { node, seen, decision } = *self;
        let membership_state = state.members.get(&node).map(|member| member.standing);
        let is_unchanged =
            membership_state.is_some_and(|membership_state| decision == Decision::Stand(membership_state));
        if state.decided.get(&node).is_some_and(|decided_index| *decided_index > seen) && !is_unchanged {
            return Err(ControlRejection::DecidedSince { node });
        }
        let outcome = self.change().apply(state, context)?;
        if state.members.contains_key(&node) {
            state.decided.insert(node, context.index);
        }
        Ok(outcome)
    }

    fn changes_access(&self) -> bool {
        self.change().changes_access()
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        self.change().audit_summary()
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::{DiskId, Term};

    use super::*;
    use crate::bootstrap::BootstrapConfig;
    use crate::command::ControlCommand;
    use crate::level::LEVEL;
    use crate::member::Member;

    const NODE: NodeId = NodeId(9);

    fn bootstrapped() -> ControlState {
        let bootstrap_config = BootstrapConfig::example();
        let member = Member { node: NODE, disk: DiskId(9), ..bootstrap_config.founder.clone() };
        let mut state = ControlState::bootstrap(1, bootstrap_config);
        state.level = LEVEL;
        state.members.insert(NODE, member);
        state
    }

    fn decide(
        state: &mut Option<ControlState>,
        index: u64,
        seen_index: u64,
        decision: Decision,
    ) -> Result<ControlOutcome, ControlRejection> {
        let decision = ControlCommand::Decide(Decide { node: NODE, seen: seen_index, decision });
        ControlState::apply(state, index, Term(1), decision).0
    }

    #[test]
    fn late_drain_loses_to_newer_decision() {
        let mut state = Some(bootstrapped());
        let (drain, add) =
            (Decision::Stand(MembershipState::Draining), Decision::Stand(MembershipState::Active));
        decide(&mut state, 10, 5, drain).unwrap();
        // The same decision again, from a concurrent request.
        decide(&mut state, 11, 5, drain).unwrap();
        decide(&mut state, 12, 11, add).unwrap();
        assert_eq!(decide(&mut state, 13, 5, drain), Err(ControlRejection::DecidedSince { node: NODE }));
        let remove = Decision::Remove { force: true };
        assert_eq!(decide(&mut state, 14, 11, remove), Err(ControlRejection::DecidedSince { node: NODE }));
        assert_eq!(state.as_ref().unwrap().members[&NODE].standing, MembershipState::Active);
        decide(&mut state, 15, 14, drain).unwrap();
        decide(&mut state, 16, 15, remove).unwrap();
        assert!(state.unwrap().decided.is_empty());
    }
}
