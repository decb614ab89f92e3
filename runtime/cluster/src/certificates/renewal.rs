//! This node's part in a certificate rotation. The node performs each step that the control log requires,
//! persists it before use, and confirms it. The leader ends a phase once all nodes have confirmed it.
//!
//! A node signs its own new key, because the next CA's key is in the control log, as the first CA's key has
//! been since bootstrap. A phase therefore needs no requests to other nodes, only that the node has applied
//! the entry that started it.

use std::sync::Arc;
use std::time::Duration;

use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{ClusterCa, NodeKey, PeerNet};

use crate::ClusterError;
use crate::blocking::blocking;
use crate::control_log::writer::ControlWriter;
use crate::nodes::identity::{InstalledCas, SharedIdentity};
use crate::raft::SharedAppliedState;
use shardloom_control::{
    Author, CertificateAuthority, CertificateChange, ControlCommand, ControlState, RotationPhase,
};

/// Delay before retrying a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The next action in a rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RotationStep {
    Idle,
    /// Obtain a certificate from this CA, and trust the CA in addition to the current one.
    Introduce(CertificateAuthority),
    /// Present the new certificate.
    Switch,
    /// Trust only the new CA.
    Retire,
    /// Confirm that the phase is complete on this node.
    Confirm(u64, RotationPhase),
}

/// Returns the next step for node `me`, given the certificates on its disk. Never undoes a step: the log is
/// replayed after a restart, so `state` may be older than a state the node has already seen.
fn next_step(installed_cas: &InstalledCas, state: &ControlState, me: NodeId) -> RotationStep {
    let current_ca = state.ca_certificate();
    if !state.members.contains_key(&me) {
        return RotationStep::Idle;
    }
    if installed_cas.pending.as_ref().is_some_and(|(ca_pem, _)| ca_pem == current_ca) {
        return RotationStep::Retire;
    }
    let Some(rotation) = &state.certificates.rotation else { return RotationStep::Idle };
    let confirm_step = if rotation.confirmed.contains_key(&me) {
        RotationStep::Idle
    } else {
        RotationStep::Confirm(rotation.since, rotation.phase)
    };
    if installed_cas.ca_pem == rotation.next.certificate {
        // All steps are done. Confirm again if the cluster lost the confirmation by continuing from an older
        // log.
        return confirm_step;
    }
    if installed_cas.ca_pem != current_ca {
        return RotationStep::Idle;
    }
    let pending = installed_cas.pending.as_ref().filter(|(ca_pem, _)| *ca_pem == rotation.next.certificate);
    match (rotation.phase, pending) {
        (RotationPhase::Introduce, Some(_)) => confirm_step,
        // In this phase the next CA is already the current one.
        (RotationPhase::Retire, _) => RotationStep::Idle,
        (RotationPhase::Switch, Some((_, true))) => confirm_step,
        (RotationPhase::Switch, Some((_, false))) => RotationStep::Switch,
        (RotationPhase::Introduce | RotationPhase::Switch, None) => {
            RotationStep::Introduce(rotation.next.clone())
        }
    }
}

/// Background task that watches the control log and rotates this node's certificate.
pub struct CertificateRenewer {
    me: NodeId,
    applied: Arc<SharedAppliedState>,
    writer: ControlWriter,
    net: PeerNet,
    identity: SharedIdentity,
}

impl CertificateRenewer {
    pub fn new(
        me: NodeId,
        applied: Arc<SharedAppliedState>,
        writer: ControlWriter,
        net: PeerNet,
        identity: SharedIdentity,
    ) -> CertificateRenewer {
        CertificateRenewer { me, applied, writer, net, identity }
    }

    /// Runs until the node stops or the disk fails.
    ///
    /// # Cancel safety
    ///
    /// Equivalent to a crash: the rotation resumes after the next start.
    pub async fn run(self) -> Result<(), ClusterError> {
        let mut index = self.applied.index();
        loop {
            index.borrow_and_update();
            let wait = match self.advance().await {
                Ok(delay) => delay,
                Err(ClusterError::Db(error)) if error.is_no_space() => {
                    tracing::warn!("waiting for disk space to store this node's new certificate");
                    WaitFor::Retry
                }
                Err(error @ (ClusterError::Identity(_) | ClusterError::Transport(_))) => {
                    tracing::error!(%error, "cannot install this node's new certificate");
                    WaitFor::Retry
                }
                Err(error) => return Err(error),
            };
            let is_closed = match wait {
                WaitFor::Nothing => false,
                WaitFor::NextEntry => index.changed().await.is_err(),
                WaitFor::Retry => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    false
                }
            };
            if is_closed {
                return Ok(());
            }
        }
    }

    async fn advance(&self) -> Result<WaitFor, ClusterError> {
        let Some(installed_cas) = self.identity.lock().installed_cas() else { return Ok(WaitFor::NextEntry) };
        let (step, completed_phase) = {
            let applied = self.applied.read();
            let Some(state) = &applied.control else { return Ok(WaitFor::NextEntry) };
            let rotation = state.certificates.rotation.as_ref();
            let completed_phase = rotation.filter(|_| state.rotation_unconfirmed_members().is_empty());
            (
                next_step(&installed_cas, state, self.me),
                completed_phase.map(|rotation| (rotation.since, rotation.phase)),
            )
        };
        match (step, completed_phase) {
            (RotationStep::Idle, Some((rotation, phase))) if self.writer.leader() == Some(self.me) => {
                Ok(self.write(CertificateChange::End { rotation, phase }).await)
            }
            // This node is not the leader, but leadership may change before the next entry arrives.
            (RotationStep::Idle, Some(_)) => Ok(WaitFor::Retry),
            (RotationStep::Idle, None) => Ok(WaitFor::NextEntry),
            (RotationStep::Confirm(rotation, phase), _) => {
                let fingerprint = Digest(self.identity.lock().newest_fingerprint()?);
                let confirm = CertificateChange::Confirm { rotation, phase, node: self.me, fingerprint };
                Ok(self.write(confirm).await)
            }
            (step, _) => {
                self.execute(step).await?;
                Ok(WaitFor::Nothing)
            }
        }
    }

    /// Executes a step that involves only this node.
    async fn execute(&self, step: RotationStep) -> Result<(), ClusterError> {
        let (identity, me) = (self.identity.clone(), self.me);
        let renews = matches!(step, RotationStep::Switch | RotationStep::Retire);
        let credentials = blocking(move || {
            let mut identity = identity.lock();
            match &step {
                RotationStep::Idle | RotationStep::Confirm(..) => {}
                RotationStep::Introduce(next) => {
                    let (ca, key) = (ClusterCa::from_pem(&next.certificate, &next.key)?, NodeKey::create()?);
                    let signed_certificates = ca.sign(me, &key.signing_request()?)?;
                    identity.introduce(&key, signed_certificates)?;
                    tracing::info!(
                        "obtained a certificate from the new CA; trusting both the old and the new CA"
                    );
                }
                RotationStep::Switch => {
                    identity.present_pending()?;
                    tracing::info!("switched to the new node certificate");
                }
                RotationStep::Retire => {
                    identity.retire()?;
                    tracing::info!("stopped trusting the old CA");
                }
            }
            identity.credentials()
        });
        if let Some(credentials) = credentials.await? {
            self.net.set_credentials(&credentials)?;
        }
        if renews {
            self.net.renew_links().await?;
        }
        Ok(())
    }

    async fn write(&self, change: CertificateChange) -> WaitFor {
        let command = ControlCommand::Certificates(Box::new(change)).by(Author::Node(self.me));
        match self.writer.write(command).await.map(|reply| reply.outcome) {
            Ok(Ok(_)) => WaitFor::Nothing,
            Ok(Err(rejection)) => {
                tracing::debug!(refused = %rejection, "certificate rotation step was rejected");
                WaitFor::Retry
            }
            Err(error) => {
                tracing::info!(%error, "cannot commit certificate rotation step; retrying");
                WaitFor::Retry
            }
        }
    }
}

/// The condition to wait for before checking the rotation again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitFor {
    Nothing,
    NextEntry,
    /// A short delay.
    Retry,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use shardloom_sharding::ids::Term;

    use super::*;
    use shardloom_control::{BootstrapConfig, Rotation};

    fn authority(name: &str) -> CertificateAuthority {
        CertificateAuthority { certificate: name.into(), key: String::new() }
    }

    /// Builds a control state with the given current CA and rotation. The CA named "first" is the bootstrap
    /// CA.
    fn state(current_ca: &str, rotation: Option<(RotationPhase, &str)>) -> ControlState {
        let mut state = None;
        let bootstrap_config =
            BootstrapConfig { ca_certificate: "first".into(), ..BootstrapConfig::example() };
        ControlState::apply(&mut state, 1, Term(1), ControlCommand::Found(Box::new(bootstrap_config)))
            .0
            .unwrap();
        let mut state = state.unwrap();
        state.certificates.in_force = (current_ca != "first").then(|| authority(current_ca));
        state.certificates.rotation = rotation.map(|(phase, next)| Rotation {
            since: 5,
            phase,
            next: authority(next),
            confirmed: BTreeMap::new(),
        });
        state
    }

    fn held(own_ca: &str, pending: Option<(&str, bool)>) -> InstalledCas {
        InstalledCas {
            ca_pem: own_ca.into(),
            pending: pending.map(|(ca, presented)| (ca.to_owned(), presented)),
        }
    }

    use RotationPhase::{Introduce, Retire, Switch};

    #[test]
    fn steps_run_once_then_confirm() {
        let me = NodeId(1);
        let introduce = state("first", Some((Introduce, "next")));
        assert_eq!(
            next_step(&held("first", None), &introduce, me),
            RotationStep::Introduce(authority("next"))
        );
        let ready = held("first", Some(("next", false)));
        assert_eq!(next_step(&ready, &introduce, me), RotationStep::Confirm(5, Introduce));
        let switch = state("first", Some((Switch, "next")));
        assert_eq!(next_step(&ready, &switch, me), RotationStep::Switch);
        let presenting_cas = held("first", Some(("next", true)));
        assert_eq!(next_step(&presenting_cas, &switch, me), RotationStep::Confirm(5, Switch));
        let retire = state("next", Some((Retire, "next")));
        assert_eq!(next_step(&presenting_cas, &retire, me), RotationStep::Retire);
        assert_eq!(next_step(&held("next", None), &retire, me), RotationStep::Confirm(5, Retire));
        let mut confirmed_state = retire.clone();
        confirmed_state.certificates.rotation.as_mut().unwrap().confirmed.insert(me, Digest([0; 32]));
        assert_eq!(next_step(&held("next", None), &confirmed_state, me), RotationStep::Idle);
        assert_eq!(next_step(&held("next", None), &state("next", None), me), RotationStep::Idle);
    }

    #[test]
    fn handles_stale_and_newer_states() {
        let me = NodeId(1);
        let final_cas = held("next", None);
        let started = held("first", Some(("next", true)));
        assert_eq!(next_step(&final_cas, &state("first", None), me), RotationStep::Idle);
        assert_eq!(next_step(&started, &state("first", None), me), RotationStep::Idle);
        for installed in [&final_cas, &started] {
            // The confirmation is rejected if the phase has ended.
            let step = next_step(installed, &state("first", Some((Introduce, "next"))), me);
            assert_eq!(step, RotationStep::Confirm(5, Introduce));
        }
        assert_eq!(
            next_step(&held("third", None), &state("first", Some((Switch, "next"))), me),
            RotationStep::Idle
        );
        // The node was down while this rotation ended and another started.
        let third = state("next", Some((Introduce, "third")));
        assert_eq!(next_step(&started, &third, me), RotationStep::Retire);
        assert_eq!(next_step(&final_cas, &third, me), RotationStep::Introduce(authority("third")));
    }

    #[test]
    fn non_member_is_idle() {
        let introduce = state("first", Some((Introduce, "next")));
        assert_eq!(next_step(&held("first", None), &introduce, NodeId(9)), RotationStep::Idle);
    }
}
