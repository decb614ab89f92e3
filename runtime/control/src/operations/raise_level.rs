//! Raises the cluster's format level, which allows nodes to write newer formats.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::events::Event;
use crate::legacy;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    pub level: FormatLevel,
    /// The nodes that have proven that their builds read the level. The entry is rejected unless this
    /// includes all members.
    pub proven: Vec<NodeId>,
}

impl Operation for RaiseLevel {
    fn level(&self) -> FormatLevel {
        FormatLevel(2).max(self.level)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let (level, active) = (self.level, state.level());
        if level <= active {
            return Err(ControlRejection::AlreadyAt { active });
        }
        if let Some(node) = state.members.keys().copied().find(|node| !self.proven.contains(node)) {
            return Err(ControlRejection::NotProven { node, level });
        }
        state.level = level;
        if active < legacy::OPERATIONS && level >= legacy::OPERATIONS {
            state.adopt_restore();
        }
        state.record_event(context.index, Event::FormatsRaised { level });
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        plain_summary(format!("upgrade the cluster format to {}", self.level))
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_sharding::ids::Term;

    use super::*;
    use crate::author::Author;
    use crate::command::ControlCommand;
    use crate::level;
    use crate::member::Member;
    use crate::operations::*;

    fn bootstrapped() -> Option<ControlState> {
        let mut state = None;
        let bootstrap = ControlCommand::Found(Box::new(BootstrapConfig::example()));
        ControlState::apply(&mut state, 1, Term(1), bootstrap).0.unwrap();
        state
    }

    fn apply(
        state: &mut Option<ControlState>,
        command: ControlCommand,
    ) -> Result<ControlOutcome, ControlRejection> {
        ControlState::apply(state, 2, Term(1), command).0
    }

    fn raise(level: u32, proven_nodes: &[u64]) -> ControlCommand {
        let proven_nodes = proven_nodes.iter().copied().map(NodeId).collect();
        ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(level), proven: proven_nodes })
    }

    #[test]
    fn raise_needs_all_members_never_lowers() {
        let mut state = bootstrapped();
        let level = |state: &Option<ControlState>| state.as_ref().unwrap().level();
        let rejection = apply(&mut state, raise(2, &[2, 3]));
        assert_eq!(rejection, Err(ControlRejection::NotProven { node: NodeId(1), level: FormatLevel(2) }));
        assert_eq!(level(&state), FormatLevel(1));
        apply(&mut state, raise(2, &[1]).by(Author::Node(NodeId(1)))).unwrap();
        assert_eq!(level(&state), FormatLevel(2));
        let events = state.as_ref().unwrap().events.after(1, 9).events;
        assert_eq!(events, [(2, Event::FormatsRaised { level: FormatLevel(2) })]);
        for lower in [1, 2] {
            assert_eq!(
                apply(&mut state, raise(lower, &[1])),
                Err(ControlRejection::AlreadyAt { active: FormatLevel(2) })
            );
        }
        assert_eq!(level(&state), FormatLevel(2));
    }

    #[test]
    fn old_build_cannot_be_member() {
        let mut state = bootstrapped();
        let token = Digest([1; 32]);
        let newcomer = |node: u64, reads: Option<u32>| {
            let label = reads.map(|level| (level::LABEL.to_owned(), level.to_string()));
            Member {
                node: NodeId(node),
                labels: label.into_iter().collect(),
                ..BootstrapConfig::example().founder
            }
        };
        let join = |state: &mut Option<ControlState>, member| {
            apply(state, ControlCommand::CreateToken(CreateToken { token, life_s: 9 })).unwrap();
            apply(state, ControlCommand::AddMember(AddMember { member, token }))
        };
        join(&mut state, newcomer(2, None)).unwrap();
        apply(&mut state, raise(2, &[1, 2])).unwrap();
        let old_build_error = |node| {
            Err(ControlRejection::OldBuild {
                node: NodeId(node),
                reads: FormatLevel(1),
                active: FormatLevel(2),
            })
        };
        assert_eq!(join(&mut state, newcomer(3, None)), old_build_error(3));
        assert_eq!(
            apply(&mut state, ControlCommand::UpdateMember(UpdateMember { member: newcomer(2, Some(1)) })),
            old_build_error(2)
        );
        join(&mut state, newcomer(3, Some(2))).unwrap();
        apply(&mut state, ControlCommand::UpdateMember(UpdateMember { member: newcomer(2, Some(3)) }))
            .unwrap();
    }

    #[test]
    fn command_above_level_is_rejected() {
        let mut state = bootstrapped();
        let founder = NodeId(1);
        let release = ControlCommand::Release(Release { node: founder });
        let level_ahead_error =
            Err(ControlRejection::LevelAhead { needs: FormatLevel(2), active: FormatLevel(1) });
        assert_eq!(apply(&mut state, release), level_ahead_error);
        let inner = raise(7, &[]);
        assert_eq!(
            (inner.level(), inner.by(Author::Node(founder)).level()),
            (FormatLevel(7), FormatLevel(7))
        );
        assert_eq!(raise(1, &[]).level(), FormatLevel(2), "level 1 knows no such command");
    }
}
