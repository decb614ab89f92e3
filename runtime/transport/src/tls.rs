//! Peer authentication: TLS 1.3 with certificates from the same cluster at both ends.
//!
//! | client | presents | requires of the server |
//! |---|---|---|
//! | a member | its certificate | a certificate from a trusted CA, for this cluster and the intended node |
//! | a joining node | nothing | a certificate from the CA that the token pins, for any node of its cluster |
//!
//! A server requires a certificate from its own cluster, or none. A client without one may only ask to join.
//! Session resumption and early data are disabled, so every connection is fully authenticated. A member
//! trusts one CA, or two during a rotation.

use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};
use shardloom_sharding::ids::{ClusterId, NodeId};

use crate::ca::{ca_cluster_id, certificate_fingerprint};
use crate::credentials::Credentials;
use crate::identity::NodeIdentity;
use crate::name::{certificate_ids, join_name, node_name};
use crate::token::JoinToken;

/// The protocol name and version in the handshake, so that an incompatible node is rejected before it sends
/// any data. Release 0.1.0, whose format levels are below the floor, knows only earlier versions.
const ALPN: &[u8] = b"shardloom/1.2";

/// Returns a fixed time within every certificate's validity period (January 2027), used instead of the wall
/// clock. See `ca`.
fn verification_time() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000))
}

/// Returns the client configuration of a member.
pub(crate) fn member_client(credentials: &Credentials) -> Result<QuicClientConfig, Error> {
    let identity = credentials.identity();
    let verifier = ServerVerifier {
        cluster: identity.cluster(),
        trust: TrustAnchor::Authorities(roots(credentials.trusted())?),
        algorithms: signature_algorithms(),
    };
    let config = client_builder(verifier)?.with_client_auth_cert(identity.chain(), identity.key())?;
    finish_client(config)
}

/// Returns the client configuration of a node that has a token but no certificate.
pub(crate) fn joining_client(token: &JoinToken) -> Result<QuicClientConfig, Error> {
    let verifier = ServerVerifier {
        cluster: token.cluster(),
        trust: TrustAnchor::Pin(token.ca_pin()),
        algorithms: signature_algorithms(),
    };
    finish_client(client_builder(verifier)?.with_no_client_auth())
}

/// Returns the server configuration of a member. A client that requests the name derived from the shared
/// secret gets that certificate. All others get the node's own.
pub(crate) fn member_server(
    credentials: &Credentials,
    shared_identity: Option<&NodeIdentity>,
) -> Result<QuicServerConfig, Error> {
    let verifier = client_verifier(credentials)?;
    let shared_identity = shared_identity.map(|shared_identity| {
        Ok::<_, Error>((join_name(shared_identity.cluster()), certified_key(shared_identity)?))
    });
    let resolver = CertResolver {
        own: certified_key(credentials.identity())?,
        shared_identity: shared_identity.transpose()?,
    };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    QuicServerConfig::try_from(config).map_err(|error| Error::General(error.to_string()))
}

fn certified_key(identity: &NodeIdentity) -> Result<Arc<CertifiedKey>, Error> {
    CertifiedKey::from_der(identity.chain(), identity.key(), &provider()).map(Arc::new)
}

/// The resolver that selects the certificate to present to a client.
#[derive(Debug)]
struct CertResolver {
    own: Arc<CertifiedKey>,
    /// The server name and certificate for clients that have the shared secret.
    shared_identity: Option<(String, Arc<CertifiedKey>)>,
}

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let shared_identity =
            self.shared_identity.as_ref().filter(|(name, _)| hello.server_name() == Some(name.as_str()));
        Some(Arc::clone(shared_identity.map_or(&self.own, |(_, shared_identity)| shared_identity)))
    }
}

/// A checker of whether a certificate that was accepted in a handshake is still trusted.
#[derive(Debug)]
pub(crate) struct TrustChecker {
    verifier: ClientVerifier,
}

impl TrustChecker {
    pub(crate) fn new(credentials: &Credentials) -> Result<TrustChecker, Error> {
        Ok(TrustChecker { verifier: client_verifier(credentials)? })
    }

    pub(crate) fn trusts(&self, certificate: &CertificateDer<'_>) -> bool {
        // A node's certificate is valid for both client and server authentication.
        self.verifier.verify_client_cert(certificate, &[], verification_time()).is_ok()
    }
}

fn client_verifier(credentials: &Credentials) -> Result<ClientVerifier, Error> {
    let webpki_verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots(credentials.trusted())?), provider())
            .allow_unauthenticated()
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
    Ok(ClientVerifier { cluster: credentials.identity().cluster(), webpki_verifier })
}

fn client_builder(
    verifier: ServerVerifier,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, Error> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

fn finish_client(mut config: ClientConfig) -> Result<QuicClientConfig, Error> {
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    QuicClientConfig::try_from(config).map_err(|error| Error::General(error.to_string()))
}

/// Returns the cryptography for all TLS connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc is a far larger C build")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn signature_algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

fn roots(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for ca in authorities {
        roots.add(ca.clone())?;
    }
    Ok(roots)
}

/// Builds a rejection whose message appears in the logs at both ends.
fn reject(reason: String) -> Error {
    Error::General(reason)
}

/// Checks that a certificate belongs to a node of this cluster, and returns the node's ID.
fn verify_node_id(cluster: ClusterId, certificate: &CertificateDer<'_>) -> Result<NodeId, Error> {
    match certificate_ids(certificate) {
        Some((cert_cluster, node)) if cert_cluster == cluster => Ok(node),
        Some((cert_cluster, _)) => {
            Err(reject(format!("the certificate belongs to cluster {cert_cluster}, not {cluster}")))
        }
        None => Err(reject("the certificate is not a node certificate".to_owned())),
    }
}

#[derive(Debug)]
enum TrustAnchor {
    Authorities(RootCertStore),
    Pin([u8; 32]),
}

#[derive(Debug)]
struct ServerVerifier {
    cluster: ClusterId,
    trust: TrustAnchor,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    /// Explains why the peer's CA does not match the token. This relies on the peer's unverified
    /// certificates, so it is only a hint.
    fn pin_mismatch_message(&self, chain: &[CertificateDer<'_>]) -> &'static str {
        if chain.iter().any(|ca| ca_cluster_id(ca).is_ok_and(|cluster| cluster == self.cluster)) {
            "the peer's CA does not match the join token: if the cluster's certificates were rotated, create \
             a new token"
        } else {
            "the peer's cluster does not match the join token; if you use --find, check that all nodes have \
             the same secret (--secret-file)"
        }
    }

    fn verify_chain(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        roots: &RootCertStore,
    ) -> Result<(), Error> {
        let parsed_certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed_certificate,
            roots,
            chain,
            verification_time(),
            self.algorithms.all,
        )
        .map_err(|error| match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                reject("the peer's certificate is signed by another cluster's CA".to_owned())
            }
            other => other,
        })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            TrustAnchor::Authorities(roots) => {
                self.verify_chain(certificate, chain, roots)?;
                let node = verify_node_id(self.cluster, certificate)?;
                if server_name.to_str() != node_name(self.cluster, node) {
                    return Err(reject(format!("a different node is listening at this address: {node}")));
                }
            }
            TrustAnchor::Pin(pin) => {
                let Some(ca) = chain.iter().find(|ca| certificate_fingerprint(ca) == *pin) else {
                    return Err(reject(self.pin_mismatch_message(chain).to_owned()));
                };
                self.verify_chain(certificate, &[], &roots(&[ca.clone().into_owned()])?)?;
                verify_node_id(self.cluster, certificate)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(reject("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
struct ClientVerifier {
    cluster: ClusterId,
    webpki_verifier: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Send no hints: a node has only one certificate, and an unauthenticated client need not learn the
        // CA's name from them.
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.webpki_verifier.verify_client_cert(certificate, chain, verification_time()).map_err(
            |error| match error {
                Error::InvalidCertificate(
                    CertificateError::UnknownIssuer | CertificateError::BadSignature,
                ) => reject("the connecting node's certificate is signed by another cluster's CA".to_owned()),
                other => other,
            },
        )?;
        verify_node_id(self.cluster, certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(reject("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki_verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki_verifier.supported_verify_schemes()
    }
}
