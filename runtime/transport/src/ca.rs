//! The cluster's certificate authority (CA). It is created at bootstrap and at each rotation, and signs the
//! certificate of every node that joins.
//!
//! Validity periods are as long as the format allows, and are not checked against the wall clock, so that a
//! node with a wrong clock does not drop out of its cluster. Membership, not expiry, decides which nodes may
//! stay.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::{Digest, Sha256};
use shardloom_sharding::ids::{ClusterId, NodeId};

use crate::name::{node_name, parse_node_name};

/// An error involving keys or certificates.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A key could not be generated or parsed.
    #[error("invalid private key")]
    Key(#[source] rcgen::Error),
    /// A certificate could not be created.
    #[error("cannot create the certificate")]
    Sign(#[source] rcgen::Error),
    /// The text is not a PEM certificate.
    #[error("the {role} is not a valid PEM certificate: {reason}")]
    Pem {
        /// The certificate's role.
        role: &'static str,
        /// The parser's error message.
        reason: String,
    },
    /// A signing request is malformed, or its signature does not match its key.
    #[error("the certificate signing request is malformed or has an invalid signature")]
    Request(#[source] rcgen::Error),
    /// The certificate is of the wrong kind, such as a CA certificate that names no cluster.
    #[error("invalid {role} certificate: {reason}")]
    Mismatch {
        /// The certificate's role.
        role: &'static str,
        reason: String,
    },
    /// The TLS library rejected the key or the certificate.
    #[error("cannot use the node identity for TLS")]
    Tls(#[source] rustls::Error),
}

/// A cluster's CA: its certificate and private key.
pub struct ClusterCa {
    cluster: ClusterId,
    certificate: CertificateDer<'static>,
    certificate_pem: String,
    key: KeyPair,
}

/// A node's DER-encoded certificate signing request, which proves that the node holds the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningRequest {
    pub der: Vec<u8>,
}

/// The response to a signing request. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeCertificates {
    /// The node's certificate.
    pub certificate_pem: String,
    /// The CA's certificate.
    pub ca_pem: String,
}

impl SigningRequest {
    /// Returns the SHA-256 of the key to be signed. It distinguishes a node that retries from another node
    /// that claims the same ID. Fails if the request is malformed or its sender does not hold the key.
    pub fn key_hash(&self) -> Result<[u8; 32], IdentityError> {
        let der = CertificateSigningRequestDer::from(self.der.as_slice());
        let request = CertificateSigningRequestParams::from_der(&der).map_err(IdentityError::Request)?;
        Ok(Sha256::digest(request.public_key.der_bytes()).into())
    }
}

impl ClusterCa {
    /// Creates a CA with a random key, for a new cluster or a rotation.
    pub fn create(cluster: ClusterId) -> Result<ClusterCa, IdentityError> {
        ClusterCa::from_key(cluster, KeyPair::generate().map_err(IdentityError::Key)?)
    }

    /// Creates a CA with the given key. The same key gives the same certificate.
    pub(crate) fn from_key(cluster: ClusterId, key: KeyPair) -> Result<ClusterCa, IdentityError> {
        let mut params = widest_validity();
        params.distinguished_name.push(DnType::CommonName, ca_name(cluster));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        params.subject_alt_names = vec![dns_name(ca_name(cluster))?];
        let signed_certificate = params.self_signed(&key).map_err(IdentityError::Sign)?;
        Ok(ClusterCa {
            cluster,
            certificate: signed_certificate.der().clone(),
            certificate_pem: signed_certificate.pem(),
            key,
        })
    }

    /// Parses the output of [`ClusterCa::certificate_pem`] and [`ClusterCa::key_pem`]. Fails if either is
    /// damaged, the certificate is not a cluster CA's, or the two do not match.
    pub fn from_pem(certificate_pem: &str, key_pem: &str) -> Result<ClusterCa, IdentityError> {
        let key = KeyPair::from_pem(key_pem).map_err(IdentityError::Key)?;
        let certificate = parse_certificate("CA", certificate_pem)?;
        let cluster = ca_cluster_id(&certificate)?;
        let parsed_certificate = webpki::EndEntityCert::try_from(&certificate)
            .map_err(|error| invalid_certificate("CA", error))?;
        if parsed_certificate.subject_public_key_info().as_ref() != key.subject_public_key_info() {
            return Err(invalid_certificate("CA", "it does not match the private key"));
        }
        Ok(ClusterCa { cluster, certificate, certificate_pem: certificate_pem.to_owned(), key })
    }

    /// Returns the cluster whose nodes this CA signs.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the CA's certificate, which is public.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the CA's private key. Anyone who has it can impersonate any node.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// Returns the SHA-256 of the CA's certificate, as included in join tokens.
    pub fn pin(&self) -> [u8; 32] {
        certificate_fingerprint(&self.certificate)
    }

    /// Issues a certificate for `node`. Only the key is taken from the request: the name and key usages are
    /// set here. Fails if the request is malformed or its sender does not hold the key.
    pub fn sign(&self, node: NodeId, request: &SigningRequest) -> Result<NodeCertificates, IdentityError> {
        let der = CertificateSigningRequestDer::from(request.der.as_slice());
        let request = CertificateSigningRequestParams::from_der(&der).map_err(IdentityError::Request)?;
        let mut params = widest_validity();
        params.distinguished_name.push(DnType::CommonName, node.to_string());
        params.subject_alt_names = vec![dns_name(node_name(self.cluster, node))?];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key).map_err(IdentityError::Sign)?;
        let signed_certificate =
            params.signed_by(&request.public_key, &issuer).map_err(IdentityError::Sign)?;
        Ok(NodeCertificates {
            certificate_pem: signed_certificate.pem(),
            ca_pem: self.certificate_pem.clone(),
        })
    }
}

impl std::fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterCa").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// Returns the SHA-256 of a PEM certificate. Join tokens and operators identify a CA by it.
pub fn pem_fingerprint(pem: &str) -> Result<[u8; 32], IdentityError> {
    Ok(certificate_fingerprint(&parse_certificate("certificate", pem)?))
}

/// Returns the SHA-256 of a certificate.
pub(crate) fn certificate_fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

/// Parses a single PEM certificate.
pub(crate) fn parse_certificate(
    role: &'static str,
    pem: &str,
) -> Result<CertificateDer<'static>, IdentityError> {
    CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|error| IdentityError::Pem { role, reason: error.to_string() })
}

/// Returns the cluster that a CA certificate names.
pub(crate) fn ca_cluster_id(certificate: &CertificateDer<'_>) -> Result<ClusterId, IdentityError> {
    let parsed_certificate =
        webpki::EndEntityCert::try_from(certificate).map_err(|error| invalid_certificate("CA", error))?;
    let mut names = parsed_certificate.valid_dns_names();
    let cluster =
        names.next().and_then(|name| name.strip_prefix("ca.")?.strip_suffix(".shardloom")?.parse().ok());
    cluster.ok_or_else(|| invalid_certificate("CA", "it has no cluster ID"))
}

fn ca_name(cluster: ClusterId) -> String {
    debug_assert!(
        parse_node_name(&format!("ca.{cluster}.shardloom")).is_none(),
        "an authority is not a node"
    );
    format!("ca.{cluster}.shardloom")
}

fn invalid_certificate(role: &'static str, reason: impl ToString) -> IdentityError {
    IdentityError::Mismatch { role, reason: reason.to_string() }
}

fn dns_name(name: String) -> Result<SanType, IdentityError> {
    Ok(SanType::DnsName(name.try_into().map_err(IdentityError::Sign)?))
}

/// Returns parameters valid from 1975, the earliest date in use for certificates, to 4096. Certificates are
/// retired by rotation, not by expiry.
fn widest_validity() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = date_time_ymd(1975, 1, 1);
    params.not_after = date_time_ymd(4096, 1, 1);
    params
}
