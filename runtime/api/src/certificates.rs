//! The certificate authorities and certificates that authenticate nodes to each other, and their rotation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::entry_time::Since;
use crate::nodes::NodeState;
use crate::string_enum::string_enum;

/// Returns the certificate authorities and node certificates.
pub const CERTIFICATES: Endpoint<(), (), Certificates> = Endpoint::new(
    Verb::Get,
    "/v1/certificates",
    Reader,
    Cluster,
    "Get certificate authorities, node certificates and rotation progress",
);
/// Starts a rotation, which then continues automatically.
pub const ROTATE: Endpoint<(), (), Certificates> = Endpoint::new(
    Verb::Post,
    "/v1/admin/certificates/rotate",
    Admin,
    Cluster,
    "Start rotating all node keys and certificates to a new certificate authority",
);

/// The nodes' certificates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Certificates {
    /// The trusted certificate authorities (CAs).
    pub authorities: Vec<Authority>,
    /// The certificate of each node.
    pub nodes: Vec<NodeCertificate>,
    /// The rotation in progress, if any.
    pub rotation: Option<Rotation>,
}

string_enum! {
    /// The state of a certificate authority.
    AuthorityState {
        /// The current CA, which signs certificates.
        InForce = "in-force",
        /// The CA that takes over later in the rotation.
        Next = "next",
    }
}

/// A certificate authority (CA) that signs node certificates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Authority {
    /// The CA's sequence number, starting at 1.
    pub number: u64,
    /// The SHA-256 fingerprint of the CA certificate.
    pub fingerprint: Option<String>,
    /// Whether this is the current CA or the next one.
    pub state: AuthorityState,
}

/// A node's certificate.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeCertificate {
    /// The node ID.
    pub id: String,
    /// The node's state, if known.
    pub state: Option<NodeState>,
    /// The sequence number of the CA that signed the certificate.
    pub authority: u64,
    /// The SHA-256 fingerprint of the certificate.
    pub fingerprint: Option<String>,
    /// Whether the node has completed the current rotation phase.
    pub confirmed: Option<bool>,
}

/// A rotation of the nodes' certificates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rotation {
    /// The start time.
    #[serde(flatten)]
    pub since: Since,
    /// The sequence number of the new CA.
    pub authority: u64,
    /// The current phase: `introduce`, `switch` or `retire`.
    pub phase: String,
    /// The number of nodes that have completed the phase.
    pub confirmed: usize,
    /// The nodes that have not completed the phase.
    pub waits_for: Vec<WaitedFor>,
}

/// A node that the rotation is waiting for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WaitedFor {
    /// The node ID.
    pub id: String,
    /// The node's state, if known.
    pub state: Option<NodeState>,
}
