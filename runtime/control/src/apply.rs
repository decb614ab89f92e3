//! Applies control log entries to the state.

use shardloom_sharding::ids::Term;

use crate::admin_operations::Invocation;
use crate::audit::AuditEntry;
use crate::command::ControlCommand;
use crate::events::Event;
use crate::legacy;
use crate::level::LASTING_RULES;
use crate::operation::ApplyContext;
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::{ChangedShards, ControlState};

impl ControlState {
    /// Applies one entry. `state` is `None` until the cluster is bootstrapped. Deterministic, so every node
    /// gets the same result.
    pub fn apply(
        state: &mut Option<ControlState>,
        index: u64,
        term: Term,
        command: ControlCommand,
    ) -> (Result<ControlOutcome, ControlRejection>, ChangedShards) {
        let (attribution, command) = match command {
            ControlCommand::Audited(audited) => (Some((audited.by, audited.at_unix_ms)), audited.command),
            command => (None, command),
        };
        let mut context = ApplyContext {
            index,
            term,
            changed: ChangedShards::new(),
            movable_since: None,
            last_seen_index: None,
            invocation: Invocation::default(),
            attribution,
            canary_seed: None,
        };
        let outcome = match (&mut *state, &command) {
            (None, ControlCommand::Found(bootstrap)) => {
                let initial = state.insert(ControlState::bootstrap(index, (**bootstrap).clone()));
                initial.record_event(index, Event::Founded { shard_count: bootstrap.shard_count });
                Ok(ControlOutcome::Done)
            }
            (None, _) => Err(ControlRejection::NotFounded),
            (Some(state), command) => state.execute(command, &mut context),
        };
        if let (Some(state), Some((attribution, at_unix_ms)), Some((summary, digest))) =
            (state, context.attribution, command.operation().audit_summary())
        {
            state.audit.add(AuditEntry::new(index, attribution, at_unix_ms, summary, digest, &outcome));
        }
        (outcome, context.changed)
    }

    fn execute(
        &mut self,
        command: &ControlCommand,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let (required_level, active) = (command.level(), self.level());
        // Writers never propose such a command. `RaiseLevel` does its own check.
        if required_level > active && !matches!(command, ControlCommand::RaiseLevel(_)) {
            return Err(ControlRejection::LevelAhead { needs: required_level, active });
        }
        if let Some(name) = command.operation().workload() {
            self.admin_operations.check_unlocked(name)?;
        }
        let changes_access = command.operation().changes_access();
        let gateway_targets = (changes_access && active >= LASTING_RULES).then(|| self.gateway_targets());
        let outcome = command.operation().apply(self, context)?;
        if let Some(previous_targets) = gateway_targets {
            self.keep_named_tokens(&previous_targets);
        }
        if active >= legacy::ACCESS_IN_LEASES && changes_access {
            self.shards.gate_leases_on(context.index);
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::level::FormatLevel;
    use shardloom_protocol::digest::Digest;
    use shardloom_protocol::workload::WorkloadSpec;
    use shardloom_sharding::ids::NodeId;
    use shardloom_sharding::plan::WEIGHT_MAX;

    use super::*;
    use crate::access::TokenRole;
    use crate::author::Author;
    use crate::member::MembershipState;
    use crate::operations::*;
    use crate::versions::VersionChange;

    fn apply(
        state: &mut Option<ControlState>,
        index: u64,
        command: ControlCommand,
    ) -> Result<ControlOutcome, ControlRejection> {
        ControlState::apply(state, index, Term(1), command).0
    }

    fn bootstrapped() -> Option<ControlState> {
        let mut state = None;
        apply(&mut state, 1, ControlCommand::Found(Box::new(BootstrapConfig::example()))).unwrap();
        state
    }

    #[test]
    fn undeploy_retains_shard_function() {
        let mut state = bootstrapped();
        let spec = |shard_function| WorkloadSpec { shard_function, ..WorkloadSpec::new(Digest([1; 32])) };
        let deploy = |function, replaces| {
            ControlCommand::DeployWorkload(DeployWorkload {
                name: "w".into(),
                spec: spec(function),
                replaces,
            })
        };
        let function = Some(Digest([2; 32]));
        let left_by = |state: &Option<ControlState>| state.as_ref().unwrap().left_by.clone();
        apply(&mut state, 2, deploy(function, 0)).unwrap();
        assert!(left_by(&state).is_empty());
        apply(&mut state, 3, ControlCommand::RemoveWorkload(RemoveWorkload { name: "w".into() })).unwrap();
        assert_eq!(left_by(&state), BTreeMap::from([("w".to_owned(), function)]));
        apply(&mut state, 4, deploy(None, 0)).unwrap();
        assert!(left_by(&state).is_empty());
    }

    #[test]
    fn invalid_weights_raise_alarm() {
        let mut state = bootstrapped();
        let component = Digest([3; 32]);
        apply(&mut state, 2, ControlCommand::SetWeigher(SetWeigher { component })).unwrap();
        let count = state.as_ref().unwrap().weights.len();
        let set = |weights| ControlCommand::SetWeights(SetWeights { component, weights });
        apply(&mut state, 3, set(vec![WEIGHT_MAX; count])).unwrap();
        for (index, wrong) in [(4, vec![1; count - 1]), (5, vec![WEIGHT_MAX + 1; count])] {
            assert!(matches!(apply(&mut state, index, set(wrong)), Err(ControlRejection::Malformed { .. })));
            let state = state.as_ref().unwrap();
            assert_eq!(state.weights, vec![WEIGHT_MAX; count]);
            assert!(state.weigher.as_ref().unwrap().alarm.is_some());
        }
    }

    #[test]
    fn version_change_requires_current_activation() {
        let mut state = bootstrapped();
        let spec = WorkloadSpec::new(Digest([1; 32]));
        let change =
            |base, change| ControlCommand::ChangeVersion(ChangeVersion { name: "w".into(), base, change });
        let roll_back = || VersionChange::RollBack { to: None };
        assert!(matches!(
            apply(&mut state, 2, change(0, roll_back())),
            Err(ControlRejection::UnknownWorkload { .. })
        ));
        let deploy = |replaces| {
            ControlCommand::DeployWorkload(DeployWorkload { name: "w".into(), spec: spec.clone(), replaces })
        };
        apply(&mut state, 3, deploy(0)).unwrap();
        assert!(matches!(
            apply(&mut state, 4, deploy(0)),
            Err(ControlRejection::DeployConflict { version: 1, .. })
        ));
        let canary = || VersionChange::Canary { spec: Box::new(spec.clone()), share: "50%".parse().unwrap() };
        assert_eq!(apply(&mut state, 5, change(3, canary())), Ok(ControlOutcome::Deployed { version: 2 }));
        let workload = &state.as_ref().unwrap().workloads["w"];
        assert_eq!((workload.canary.as_ref().unwrap().shards.len(), workload.activation), (2, 5));
        assert!(matches!(
            apply(&mut state, 6, change(3, roll_back())),
            Err(ControlRejection::DeployConflict { .. })
        ));
        assert!(matches!(apply(&mut state, 6, deploy(5)), Err(ControlRejection::Version { .. })));
        assert_eq!(apply(&mut state, 7, change(5, roll_back())), Ok(ControlOutcome::Deployed { version: 1 }));
        apply(&mut state, 8, ControlCommand::RemoveWorkload(RemoveWorkload { name: "w".into() })).unwrap();
        assert_eq!(
            apply(&mut state, 9, deploy(0)),
            Ok(ControlOutcome::Deployed { version: 3 }),
            "none comes twice"
        );
    }

    #[test]
    fn leases_wait_for_access_changes() {
        let mut state = bootstrapped();
        let waits_for = |state: &Option<ControlState>| state.as_ref().unwrap().shards.newest_proposal().0;
        let revoke = |name: &str| ControlCommand::RevokeAccessToken(RevokeAccessToken { name: name.into() });
        let create = |name: &str, number| {
            let (name, digest) = (name.to_owned(), Digest([number; 32]));
            ControlCommand::CreateAccessToken(CreateAccessToken { name, role: TokenRole::Reader, digest })
        };
        apply(&mut state, 2, create("a", 1)).unwrap();
        assert_eq!(waits_for(&state), 0);
        let founder = BootstrapConfig::example().founder.node;
        let raise = RaiseLevel { level: FormatLevel(9), proven: vec![founder] };
        apply(&mut state, 3, ControlCommand::RaiseLevel(raise)).unwrap();
        apply(&mut state, 4, create("b", 2)).unwrap();
        assert_eq!(waits_for(&state), 4);
        apply(&mut state, 5, revoke("a")).unwrap();
        apply(&mut state, 6, revoke("a")).unwrap_err();
        apply(&mut state, 7, ControlCommand::SetSettings(SetSettings { values: Vec::new() })).unwrap();
        assert_eq!(waits_for(&state), 5);
    }

    #[test]
    fn rejection_is_audited_without_event() {
        let mut state = None;
        let bootstrap =
            ControlCommand::Found(Box::new(BootstrapConfig::example())).by(Author::Node(NodeId(1)));
        ControlState::apply(&mut state, 1, Term(1), bootstrap).0.unwrap();
        let drain = |node| {
            ControlCommand::SetStanding(SetMemberStatus {
                node: NodeId(node),
                standing: MembershipState::Draining,
            })
        };
        let ci = || Author::Token("ci".into());
        let mut apply = |index, command| ControlState::apply(&mut state, index, Term(1), command).0;
        apply(2, drain(1).by(ci())).unwrap();
        apply(3, drain(9).by(ci())).unwrap_err();
        let note = |refused| ControlCommand::Note(Note { what: "step down".into(), digest: None, refused });
        apply(4, note(None).by(ci())).unwrap();
        apply(5, note(Some("nobody else can".into())).by(ci())).unwrap_err();
        apply(6, drain(1).by(ci()).by(Author::Node(NodeId(1)))).unwrap_err();
        assert_eq!(
            state.as_ref().unwrap().events.after(1, usize::MAX).events,
            [(2, Event::MemberStanding { node: NodeId(1), standing: MembershipState::Draining })]
        );
        let audit = &state.as_ref().unwrap().audit;
        let entries: Vec<_> = audit
            .after(0)
            .map(|entry| {
                (entry.index, entry.by.to_string(), entry.outcome.as_ref().err().map(String::as_str))
            })
            .collect();
        let author = |name: &str| name.to_owned();
        assert_eq!(
            entries,
            [
                (1, author("node 0000000000000001"), None),
                (2, author("ci"), None),
                (
                    3,
                    author("ci"),
                    Some("no node 0000000000000009 in this cluster: list nodes with `shardloom nodes`")
                ),
                (4, author("ci"), None),
                (5, author("ci"), Some("nobody else can")),
            ]
        );
    }
}
