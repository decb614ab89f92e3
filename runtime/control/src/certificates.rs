//! The certificate authority (CA) that signs node certificates, and the progress of a CA rotation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::NodeId;

/// A CA that signs the certificates of the cluster's nodes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// The certificate in PEM format.
    pub certificate: String,
    /// The private key in PEM format.
    pub key: String,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The key must never reach a log.
        f.write_str("Authority")
    }
}

/// A phase of a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RotationPhase {
    /// Nodes obtain certificates from the next CA, and trust both CAs.
    Introduce,
    /// Nodes present their new certificates.
    Switch,
    /// Nodes trust only the new CA.
    Retire,
}

impl RotationPhase {
    pub fn name(self) -> &'static str {
        match self {
            RotationPhase::Introduce => "introduce",
            RotationPhase::Switch => "switch",
            RotationPhase::Retire => "retire",
        }
    }
}

/// A CA rotation in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The index of the entry that started the rotation, which also identifies it.
    pub since: u64,
    pub phase: RotationPhase,
    /// The CA that will replace the current one.
    pub next: CertificateAuthority,
    /// The members that have completed the phase, each with the SHA-256 of its certificate from the next CA.
    pub confirmed: BTreeMap<NodeId, Digest>,
}

/// The current CA, and any rotation in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificates {
    /// The number of CAs that preceded the current one.
    pub retired: u64,
    /// The current CA, or `None` while the bootstrap CA is still in use.
    pub in_force: Option<CertificateAuthority>,
    pub rotation: Option<Rotation>,
    /// The SHA-256 of the certificate that each member has presented since the last rotation.
    pub shown: BTreeMap<NodeId, Digest>,
}

/// A step of a rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateChange {
    /// An operator starts a rotation.
    Begin(CertificateAuthority),
    /// A node has completed a phase.
    Confirm {
        rotation: u64,
        phase: RotationPhase,
        node: NodeId,
        /// The SHA-256 of the node's certificate from the next CA.
        fingerprint: Digest,
    },
    /// The leader ends a phase that all members have confirmed.
    End { rotation: u64, phase: RotationPhase },
}
