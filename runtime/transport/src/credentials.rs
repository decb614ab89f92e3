//! The certificate that a node presents and the CAs that it trusts: one CA, or two during a rotation.

use rustls::pki_types::CertificateDer;

use crate::ca::{IdentityError, ca_cluster_id, parse_certificate};
use crate::identity::NodeIdentity;

/// A node's identity and the CAs that it trusts.
#[derive(Clone, Debug)]
pub struct Credentials {
    identity: NodeIdentity,
    trusted: Vec<CertificateDer<'static>>,
}

impl Credentials {
    /// Creates credentials that trust only the CA that signed the identity.
    pub fn new(identity: NodeIdentity) -> Credentials {
        let trusted_cas = vec![identity.ca().clone()];
        Credentials { identity, trusted: trusted_cas }
    }

    /// Adds another trusted CA. Fails if `ca_pem` is not a CA certificate of the same cluster.
    pub fn with_trusted_ca(mut self, ca_pem: &str) -> Result<Credentials, IdentityError> {
        let ca = parse_certificate("CA certificate", ca_pem)?;
        if ca_cluster_id(&ca)? != self.identity.cluster() {
            let reason = "it belongs to another cluster's CA".to_owned();
            return Err(IdentityError::Mismatch { role: "CA", reason });
        }
        if !self.trusted.contains(&ca) {
            self.trusted.push(ca);
        }
        Ok(self)
    }

    pub fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    /// Returns the certificates of the trusted CAs.
    pub(crate) fn trusted(&self) -> &[CertificateDer<'static>] {
        &self.trusted
    }
}
