//! Operator interface to node certificates: reports CAs, certificates and rotation progress, and starts a
//! rotation.

pub mod renewal;

use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{ClusterCa, pem_fingerprint};

use crate::control_log::writer::WriteError;
use crate::handle::ClusterHandle;
use shardloom_control::{
    Author, CertificateAuthority, CertificateChange, ControlCommand, ControlReply, RotationPhase,
};

/// One node's view of the cluster's certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateReport {
    /// The trusted CAs.
    pub authorities: Vec<AuthorityReport>,
    pub nodes: Vec<NodeCertificateReport>,
    /// The rotation in progress.
    pub rotation: Option<RotationReport>,
}

/// A trusted CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorityReport {
    /// Sequence number. The CA created at bootstrap is 1.
    pub number: u64,
    /// SHA-256 of the CA certificate.
    pub fingerprint: Option<Digest>,
    /// True for the current CA, false for the next one.
    pub is_current: bool,
}

/// A member's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificateReport {
    pub node: NodeId,
    /// The number of the signing CA.
    pub authority: u64,
    /// SHA-256 of the certificate. `None` if the reporting node has not communicated with the member yet.
    pub fingerprint: Option<Digest>,
}

/// A certificate rotation in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotationReport {
    /// The index of the entry that started the rotation.
    pub since: u64,
    /// The number of the CA that will sign all node certificates.
    pub authority: u64,
    pub phase: RotationPhase,
    /// Nodes that have completed the current phase.
    pub confirmed: Vec<NodeId>,
    /// Nodes that have not completed it yet.
    pub waits_for: Vec<NodeId>,
}

/// An error starting a certificate rotation.
#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    #[error("cannot create a certificate authority: {0}")]
    CreateCa(String),
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl ClusterHandle {
    /// Returns this node's view of the cluster's certificates.
    pub fn certificates(&self) -> CertificateReport {
        let applied = self.applied().read();
        let Some(state) = &applied.control else { return CertificateReport::default() };
        let (certificates, rotation) = (&state.certificates, state.certificates.rotation.as_ref());
        let current = certificates.retired + 1;
        let fingerprint = |pem: &str| pem_fingerprint(pem).ok().map(Digest);
        let mut authorities = vec![AuthorityReport {
            number: current,
            fingerprint: fingerprint(state.ca_certificate()),
            is_current: true,
        }];
        let pending = rotation.filter(|rotation| rotation.phase != RotationPhase::Retire);
        authorities.extend(pending.map(|rotation| AuthorityReport {
            number: current + 1,
            fingerprint: fingerprint(&rotation.next.certificate),
            is_current: false,
        }));
        let switched_fingerprint = |node: &NodeId| {
            let switch_rotation = rotation.filter(|rotation| rotation.phase == RotationPhase::Switch)?;
            switch_rotation.confirmed.get(node).copied()
        };
        let nodes = state.members.keys().map(|node| match switched_fingerprint(node) {
            Some(shown) => {
                NodeCertificateReport { node: *node, authority: current + 1, fingerprint: Some(shown) }
            }
            None => {
                let known_fingerprint = certificates.shown.get(node).copied();
                let fingerprint = known_fingerprint
                    .or_else(|| self.peers().net().certificate_fingerprint(*node).map(Digest));
                NodeCertificateReport { node: *node, authority: current, fingerprint }
            }
        });
        CertificateReport {
            nodes: nodes.collect(),
            rotation: rotation.map(|rotation| RotationReport {
                since: rotation.since,
                authority: authorities.last().map_or(current, |last| last.number),
                phase: rotation.phase,
                confirmed: rotation.confirmed.keys().copied().collect(),
                waits_for: state.rotation_unconfirmed_members(),
            }),
            authorities,
        }
    }

    /// Creates a new CA and starts rotating all node certificates to it.
    pub async fn rotate_certificates(&self, author: Author) -> Result<ControlReply, RotateError> {
        let ca =
            ClusterCa::create(self.cluster()).map_err(|error| RotateError::CreateCa(error.to_string()))?;
        let authority =
            CertificateAuthority { certificate: ca.certificate_pem().to_owned(), key: ca.key_pem() };
        let begin = ControlCommand::Certificates(Box::new(CertificateChange::Begin(authority)));
        Ok(self.write(begin.by(author)).await?)
    }
}
