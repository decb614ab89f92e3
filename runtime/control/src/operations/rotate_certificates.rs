//! Rotates the nodes' certificates to a new CA. The rotation is a state machine in the control log.
//!
//! | phase | each node | trusted CAs; CA that signs new nodes |
//! |---|---|---|
//! | introduce | stores a key and a certificate from the next CA, and trusts both CAs | both; the old one |
//! | switch | presents the new certificate, and has closed connections it dialed with the old one | both; none |
//! | retire | trusts only the new CA, and has closed connections accepted under the old one | the new one |
//!
//! A phase ends when every member has confirmed it, so a node is never presented with a certificate that it
//! does not trust. The leader then writes an entry to enter the next phase, which is rejected if any member
//! has not confirmed. A rotation therefore survives leader changes and restarts. It does not wait for removed
//! members.

use std::collections::BTreeMap;

use crate::certificates::{CertificateAuthority, CertificateChange, Rotation, RotationPhase};
use crate::events::Event;
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::rotation::rotation_rejection;
use crate::state::ControlState;

impl Operation for CertificateChange {
    fn level(&self) -> FormatLevel {
        FormatLevel(2)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        match self {
            CertificateChange::Begin(next) => state.begin_rotation(context.index, next.clone())?,
            CertificateChange::Confirm { rotation, phase, node, fingerprint } => {
                state.member_mut(*node)?;
                state.rotation_in_phase(*rotation, *phase)?.confirmed.insert(*node, *fingerprint);
            }
            CertificateChange::End { rotation, phase } => {
                state.rotation_in_phase(*rotation, *phase)?;
                if !state.rotation_unconfirmed_members().is_empty() {
                    return Err(rotation_rejection(
                        "some nodes have not confirmed this phase of the certificate rotation",
                    ));
                }
                state.end_phase(context.index, *phase);
            }
        }
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        match self {
            CertificateChange::Begin(_) => plain_summary("rotate the certificates of all nodes"),
            CertificateChange::Confirm { .. } | CertificateChange::End { .. } => None,
        }
    }
}

impl ControlState {
    fn begin_rotation(&mut self, index: u64, next: CertificateAuthority) -> Result<(), ControlRejection> {
        if self.certificates.rotation.is_some() {
            return Err(rotation_rejection(
                "a certificate rotation is already in progress: run `shardloom certificates` to see which \
                 nodes it is waiting for",
            ));
        }
        let (phase, confirmations) = (RotationPhase::Introduce, BTreeMap::new());
        self.certificates.rotation = Some(Rotation { since: index, phase, next, confirmed: confirmations });
        let authority = self.certificates.retired + 2;
        self.events.add(index, Event::CertificatesRotating { authority, phase });
        Ok(())
    }

    fn rotation_in_phase(
        &mut self,
        since_index: u64,
        phase: RotationPhase,
    ) -> Result<&mut Rotation, ControlRejection> {
        let rotation = self.certificates.rotation.as_mut();
        let rotation = rotation.filter(|rotation| (rotation.since, rotation.phase) == (since_index, phase));
        rotation.ok_or_else(|| rotation_rejection("this phase of the certificate rotation has already ended"))
    }

    /// Ends `phase`, and enters the next one.
    fn end_phase(&mut self, index: u64, phase: RotationPhase) {
        let Some(mut rotation) = self.certificates.rotation.take() else { return };
        let confirmations = std::mem::take(&mut rotation.confirmed);
        let next = match phase {
            RotationPhase::Introduce => Some(RotationPhase::Switch),
            RotationPhase::Switch => {
                self.certificates.in_force = Some(rotation.next.clone());
                self.certificates.retired += 1;
                self.certificates.shown = confirmations;
                // Certificates from the old CA are no longer valid, and neither are the join tokens that pin
                // it.
                self.founding.ca_key.clear();
                self.tokens.clear();
                // The key that a node joined with may be the one that leaked.
                self.joined.clear();
                Some(RotationPhase::Retire)
            }
            RotationPhase::Retire => None,
        };
        let in_force = self.certificates.retired + 1;
        let event = match next {
            Some(phase @ RotationPhase::Switch) => {
                Event::CertificatesRotating { authority: in_force + 1, phase }
            }
            Some(phase) => Event::CertificatesRotating { authority: in_force, phase },
            None => Event::CertificatesRotated { authority: in_force },
        };
        self.events.add(index, event);
        self.certificates.rotation = next.map(|phase| Rotation { phase, ..rotation });
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_sharding::ids::{NodeId, Term};

    use super::*;
    use crate::command::ControlCommand;
    use crate::level::{self, LEVEL};
    use crate::member::{Member, MembershipState};
    use crate::operations::*;

    fn authority(name: &str) -> CertificateAuthority {
        CertificateAuthority { certificate: format!("{name}'s certificate"), key: format!("{name}'s key") }
    }

    /// The control state, and the index of its last entry.
    struct RotationLog {
        state: Option<ControlState>,
        index: u64,
    }

    impl RotationLog {
        /// Creates a cluster with these members.
        fn new(nodes: &[u64]) -> RotationLog {
            let mut log = RotationLog { state: None, index: 0 };
            let mut bootstrap_config = BootstrapConfig::example();
            bootstrap_config.ca_certificate = "the first certificate".into();
            bootstrap_config.ca_key = "the first key".into();
            let proven_nodes = vec![bootstrap_config.founder.node];
            log.write(ControlCommand::Found(Box::new(bootstrap_config))).unwrap();
            log.write(ControlCommand::RaiseLevel(RaiseLevel { level: LEVEL, proven: proven_nodes })).unwrap();
            for node in &nodes[1..] {
                log.join(*node).unwrap();
            }
            log
        }

        fn write(&mut self, command: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
            self.index += 1;
            ControlState::apply(&mut self.state, self.index, Term(1), command).0
        }

        fn join(&mut self, node: u64) -> Result<ControlOutcome, ControlRejection> {
            let token = Digest([node as u8; 32]);
            self.write(ControlCommand::CreateToken(CreateToken { token, life_s: 900 }))?;
            let labels = level::with_label(BTreeMap::new(), LEVEL);
            let member = Member { node: NodeId(node), labels, ..BootstrapConfig::example().founder };
            self.write(ControlCommand::AddMember(AddMember { member, token }))
        }

        fn change(&mut self, change: CertificateChange) -> Result<ControlOutcome, ControlRejection> {
            self.write(ControlCommand::Certificates(Box::new(change)))
        }

        fn begin(&mut self) -> u64 {
            self.change(CertificateChange::Begin(authority("next"))).unwrap();
            self.index
        }

        fn confirm(
            &mut self,
            rotation: u64,
            phase: RotationPhase,
            node: u64,
        ) -> Result<ControlOutcome, ControlRejection> {
            let (node, fingerprint) = (NodeId(node), Digest([node as u8; 32]));
            self.change(CertificateChange::Confirm { rotation, phase, node, fingerprint })
        }

        fn end(&mut self, rotation: u64, phase: RotationPhase) -> Result<ControlOutcome, ControlRejection> {
            self.change(CertificateChange::End { rotation, phase })
        }

        fn complete_phase(&mut self, rotation: u64, phase: RotationPhase, nodes: &[u64]) {
            for node in nodes {
                assert!(self.end(rotation, phase).is_err(), "{node} is waited for");
                self.confirm(rotation, phase, *node).unwrap();
            }
            self.end(rotation, phase).unwrap();
        }

        fn state(&self) -> &ControlState {
            self.state.as_ref().unwrap()
        }

        fn phase(&self) -> Option<RotationPhase> {
            self.state().certificates.rotation.as_ref().map(|rotation| rotation.phase)
        }
    }

    use RotationPhase::{Introduce, Retire, Switch};

    #[test]
    fn phases_wait_for_every_member() {
        let mut log = RotationLog::new(&[1, 2, 3]);
        let rotation = log.begin();
        assert!(log.change(CertificateChange::Begin(authority("another"))).is_err(), "one at a time");
        log.complete_phase(rotation, Introduce, &[3, 1, 2]);
        assert_eq!((log.phase(), log.state().ca_key()), (Some(Switch), "the first key"));
        assert!(log.confirm(rotation, Introduce, 1).is_err(), "that phase is over");
        log.complete_phase(rotation, Switch, &[1, 2, 3]);
        assert_eq!((log.phase(), log.state().ca_key()), (Some(Retire), "next's key"));
        assert_eq!(log.state().founding.ca_key, "");
        assert_eq!(log.state().founding.ca_certificate, "the first certificate");
        log.complete_phase(rotation, Retire, &[2, 3, 1]);
        assert_eq!(log.phase(), None);
        let events: Vec<&str> =
            log.state().events.after(rotation - 1, 99).events.iter().map(|(_, event)| event.name()).collect();
        let rotating_event = "certificates-rotating";
        assert_eq!(events, [rotating_event, rotating_event, rotating_event, "certificates-rotated"]);
        assert!(log.confirm(rotation, Retire, 1).is_err());
        let second = log.begin();
        assert!(log.confirm(rotation, Introduce, 1).is_err(), "another rotation is under way");
        log.confirm(second, Introduce, 1).unwrap();
    }

    #[test]
    fn ignores_removed_and_unknown_nodes() {
        let mut log = RotationLog::new(&[1, 2, 3]);
        let rotation = log.begin();
        log.confirm(rotation, Introduce, 1).unwrap();
        log.confirm(rotation, Introduce, 2).unwrap();
        assert!(matches!(log.confirm(rotation, Introduce, 9), Err(ControlRejection::UnknownNode { .. })));
        assert_eq!(log.state().rotation_unconfirmed_members(), [NodeId(3)]);
        log.write(ControlCommand::RemoveMember(RemoveMember { node: NodeId(3), force: true })).unwrap();
        log.end(rotation, Introduce).unwrap();
        assert_eq!(log.phase(), Some(Switch));
        log.confirm(rotation, Switch, 1).unwrap();
        log.write(ControlCommand::RemoveMember(RemoveMember { node: NodeId(1), force: true })).unwrap();
        assert_eq!(log.state().rotation_unconfirmed_members(), [NodeId(2)]);
    }

    #[test]
    fn join_during_rotation() {
        let mut log = RotationLog::new(&[1]);
        let rotation = log.begin();
        log.confirm(rotation, Introduce, 1).unwrap();
        log.join(2).unwrap();
        assert_eq!(log.state().rotation_unconfirmed_members(), [NodeId(2)]);
        log.confirm(rotation, Introduce, 2).unwrap();
        // An outstanding token, and the member that uses it.
        let token = Digest([7; 32]);
        log.write(ControlCommand::CreateToken(CreateToken { token, life_s: 900 })).unwrap();
        log.end(rotation, Introduce).unwrap();
        let labels = level::with_label(BTreeMap::new(), LEVEL);
        let member = Member { node: NodeId(7), labels, ..BootstrapConfig::example().founder };
        let late_join = ControlCommand::AddMember(AddMember { member, token });
        assert!(matches!(log.write(late_join.clone()), Err(ControlRejection::Rotation { .. })));
        assert!(matches!(log.join(3), Err(ControlRejection::Rotation { .. })), "no token is made either");
        log.complete_phase(rotation, Switch, &[1, 2]);
        assert!(
            matches!(log.write(late_join), Err(ControlRejection::UnknownToken)),
            "it pins the old authority"
        );
        log.join(3).unwrap();
        assert_eq!(log.state().rotation_unconfirmed_members(), [NodeId(1), NodeId(2)]);
        log.complete_phase(rotation, Retire, &[1, 2]);
        assert_eq!(log.phase(), None);
    }

    #[test]
    fn waits_for_pending_member() {
        let mut log = RotationLog::new(&[1, 2]);
        log.write(ControlCommand::SetStanding(SetMemberStatus {
            node: NodeId(2),
            standing: MembershipState::Pending,
        }))
        .unwrap();
        let rotation = log.begin();
        log.confirm(rotation, Introduce, 1).unwrap();
        assert!(log.end(rotation, Introduce).is_err());
        assert_eq!(log.state().rotation_unconfirmed_members(), [NodeId(2)]);
    }

    #[test]
    fn audit_omits_key() {
        let mut log = RotationLog::new(&[1]);
        let begin = ControlCommand::Certificates(Box::new(CertificateChange::Begin(authority("next"))));
        log.write(begin.clone().by(crate::author::Author::Token("ops".into()))).unwrap();
        let last = log.state().audit.after(0).last().unwrap().clone();
        assert_eq!(
            (last.by.to_string().as_str(), last.what.as_str()),
            ("ops", "rotate the certificates of all nodes")
        );
        assert!(!format!("{begin:?}{last:?}{:?}", log.state()).contains("next's key"));
    }
}
