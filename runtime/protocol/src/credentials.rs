//! The credentials that a caller presented. The receiving node forwards them, and the shard's owner checks
//! them against the version that runs there.

use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::digest::Digest;
use crate::gateway::GatewayCaller;

/// A client's credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credentials {
    #[default]
    Nothing,
    /// The SHA-256 of a bearer token. The node that decides on access checks whether the cluster has that
    /// token.
    Token(Digest),
    /// A JSON Web Token that the receiving node has verified.
    Issued(VerifiedClaims),
    /// A gateway on the receiving node.
    Gateway(GatewayCaller),
    /// A client on the receiving node's machine, with the SHA-256 of any bearer token. Used only for a
    /// workload with `--callers local`, and so only from level 12.
    Local(Option<Digest>),
}

/// The claims of a verified JSON Web Token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedClaims {
    pub issuer: String,
    /// The audience that was verified. The token may have others as well.
    pub audience: String,
    pub subject: Option<String>,
}

/// A client's call with its credentials, as forwarded to the shard's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCall {
    pub call: Call,
    pub shown: Credentials,
}
