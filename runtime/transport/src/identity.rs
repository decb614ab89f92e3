//! A node's identity: a key that never leaves the node, and the certificate that its cluster issued for it.

use rcgen::{CertificateParams, KeyPair, PublicKeyData};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};
use shardloom_sharding::ids::{ClusterId, NodeId};

use crate::ca::{
    IdentityError, NodeCertificates, SigningRequest, ca_cluster_id, certificate_fingerprint,
    parse_certificate,
};
use crate::name::certificate_ids;

/// A node's private key, generated and stored on the node before it joins.
pub struct NodeKey {
    pair: KeyPair,
}

/// A node's key and certificates, which it needs to communicate with peers.
#[derive(Clone)]
pub struct NodeIdentity {
    cluster: ClusterId,
    node: NodeId,
    certificates: NodeCertificates,
    chain: Vec<CertificateDer<'static>>,
    key_der: Vec<u8>,
    key_pem: String,
}

impl NodeKey {
    /// Generates a random key.
    pub fn create() -> Result<NodeKey, IdentityError> {
        Ok(NodeKey { pair: KeyPair::generate().map_err(IdentityError::Key)? })
    }

    /// Parses the output of [`NodeKey::to_pem`].
    pub fn from_pem(pem: &str) -> Result<NodeKey, IdentityError> {
        Ok(NodeKey { pair: KeyPair::from_pem(pem).map_err(IdentityError::Key)? })
    }

    /// Returns the key as PEM. It is secret, and must be stored so that only the node can read it.
    pub fn to_pem(&self) -> String {
        self.pair.serialize_pem()
    }

    /// Returns the SHA-256 of the public key, which matches [`SigningRequest::key_hash`].
    pub fn key_hash(&self) -> [u8; 32] {
        Sha256::digest(self.pair.public_key_raw()).into()
    }

    /// Creates a certificate signing request for this key.
    pub fn signing_request(&self) -> Result<SigningRequest, IdentityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let request = params.serialize_request(&self.pair).map_err(IdentityError::Sign)?;
        Ok(SigningRequest { der: request.der().to_vec() })
    }

    /// Returns an endpoint secret that is stable across restarts, so that a restarted node can immediately
    /// reset its peers' old connections. An attacker who knows it can only force peers to reconnect.
    pub fn endpoint_secret(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        hash.update(b"shardloom endpoint secret\0");
        hash.update(self.pair.serialized_der());
        hash.finalize().into()
    }
}

impl NodeIdentity {
    /// Combines a key with the certificates that the cluster issued for it. Fails if the certificate does not
    /// match the key, or the CA belongs to another cluster.
    pub fn new(key: &NodeKey, certificates: NodeCertificates) -> Result<NodeIdentity, IdentityError> {
        let mismatch = |reason: &str| IdentityError::Mismatch { role: "node", reason: reason.to_owned() };
        let certificate = parse_certificate("node certificate", &certificates.certificate_pem)?;
        let ca = parse_certificate("CA certificate", &certificates.ca_pem)?;
        let (cluster, node) = certificate_ids(&certificate).ok_or_else(|| mismatch("it has no node ID"))?;
        if ca_cluster_id(&ca)? != cluster {
            return Err(mismatch("its CA belongs to another cluster"));
        }
        let parsed_certificate =
            webpki::EndEntityCert::try_from(&certificate).map_err(|error| mismatch(&error.to_string()))?;
        if parsed_certificate.subject_public_key_info().as_ref() != key.pair.subject_public_key_info() {
            return Err(mismatch("it does not match this node's key"));
        }
        let chain = vec![certificate, ca];
        Ok(NodeIdentity {
            cluster,
            node,
            certificates,
            chain,
            key_der: key.pair.serialize_der(),
            key_pem: key.to_pem(),
        })
    }

    /// Parses an identity from PEM, with the same checks as [`NodeIdentity::new`].
    pub fn from_pem(
        key_pem: &str,
        certificate_pem: &str,
        ca_pem: &str,
    ) -> Result<NodeIdentity, IdentityError> {
        let certificates =
            NodeCertificates { certificate_pem: certificate_pem.to_owned(), ca_pem: ca_pem.to_owned() };
        NodeIdentity::new(&NodeKey::from_pem(key_pem)?, certificates)
    }

    /// Returns the cluster that issued this node's certificate.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the node's and the CA's certificates, as PEM.
    pub fn certificates(&self) -> &NodeCertificates {
        &self.certificates
    }

    /// Returns the SHA-256 of the CA's certificate. With it, any node can create a join token.
    pub fn ca_pin(&self) -> [u8; 32] {
        certificate_fingerprint(self.ca())
    }

    /// Returns the SHA-256 of the node's certificate.
    pub fn fingerprint(&self) -> [u8; 32] {
        certificate_fingerprint(&self.chain[0])
    }

    /// Returns the private key as PEM. It is secret.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Returns the chain presented in TLS: the node's certificate, then the CA's.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.clone()
    }

    /// Returns the CA's certificate.
    pub(crate) fn ca(&self) -> &CertificateDer<'static> {
        &self.chain[1]
    }

    pub(crate) fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key_der.clone()))
    }
}

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeKey(secret)")
    }
}

impl std::fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "NodeIdentity({} of cluster {})", self.node, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::ClusterCa;

    #[test]
    fn identity_round_trips_through_pem() {
        let ca = ClusterCa::create(ClusterId(7)).unwrap();
        let ca = ClusterCa::from_pem(ca.certificate_pem(), &ca.key_pem()).unwrap();
        let key = NodeKey::create().unwrap();
        let certificates = ca.sign(NodeId(3), &key.signing_request().unwrap()).unwrap();
        let created_identity = NodeIdentity::new(&key, certificates).unwrap();
        let loaded_identity = NodeIdentity::from_pem(
            created_identity.key_pem(),
            &created_identity.certificates().certificate_pem,
            &created_identity.certificates().ca_pem,
        )
        .unwrap();
        assert_eq!((loaded_identity.cluster(), loaded_identity.node()), (ClusterId(7), NodeId(3)));
        assert_eq!(key.signing_request().unwrap().key_hash().unwrap(), key.key_hash());
        assert_eq!(loaded_identity.ca_pin(), ca.pin());
        assert!(!format!("{loaded_identity:?} {key:?} {ca:?}").contains("PRIVATE"));
    }

    #[test]
    fn mismatched_certificate_is_rejected() {
        let (ca, other_ca) =
            (ClusterCa::create(ClusterId(7)).unwrap(), ClusterCa::create(ClusterId(8)).unwrap());
        let (key, other_key) = (NodeKey::create().unwrap(), NodeKey::create().unwrap());
        let certificates = ca.sign(NodeId(3), &key.signing_request().unwrap()).unwrap();
        let error = NodeIdentity::new(&other_key, certificates.clone()).unwrap_err();
        assert!(error.to_string().contains("does not match this node's key"), "{error}");
        let mismatched_certificates =
            NodeCertificates { ca_pem: other_ca.certificate_pem().to_owned(), ..certificates };
        let error = NodeIdentity::new(&key, mismatched_certificates).unwrap_err();
        assert!(error.to_string().contains("another cluster"), "{error}");
        assert!(ClusterCa::from_pem(ca.certificate_pem(), &other_ca.key_pem()).is_err());
    }

    #[test]
    fn corrupt_request_never_signs_another_key() {
        let ca = ClusterCa::create(ClusterId(7)).unwrap();
        let key = NodeKey::create().unwrap();
        let request = key.signing_request().unwrap();
        let mut rejected_count = 0;
        for bit in 0..request.der.len() * 8 {
            let mut damaged_request = request.clone();
            damaged_request.der[bit / 8] ^= 1 << (bit % 8);
            match ca.sign(NodeId(3), &damaged_request) {
                // The signature algorithm's name is the only part that is not signed.
                Ok(signed) => drop(NodeIdentity::new(&key, signed).expect("the same key")),
                Err(_) => rejected_count += 1,
            }
        }
        assert!(
            rejected_count > request.der.len() * 7,
            "{rejected_count} of {} refused",
            request.der.len() * 8
        );
    }
}
