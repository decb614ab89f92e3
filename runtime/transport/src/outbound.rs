//! TLS connections to hosts outside the cluster, verified against the system's trusted CAs like any web
//! client.

use std::io;
use std::sync::{Arc, OnceLock};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::pem::normalize;

/// A client-side TLS stream over TCP.
pub type ClientTlsStream = tokio_rustls::client::TlsStream<TcpStream>;

/// An error from establishing an outbound TLS connection.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OutboundTlsError {
    /// No trusted CA certificates were found.
    #[error(
        "no trusted CA certificates found: install the system's CA certificate package, or set SSL_CERT_FILE"
    )]
    NoAuthorities,
    /// TLS cannot be set up.
    #[error("{0}")]
    Setup(rustls::Error),
    /// The hostname is not a valid TLS server name.
    #[error("{0:?} is not a valid TLS server name")]
    Name(String),
    /// The server closed the connection or failed to prove its identity.
    #[error("{0}")]
    Handshake(Arc<io::Error>),
}

/// A set of trusted CAs. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TrustStore(Arc<ClientConfig>);

/// Returns the system's trusted CA certificates, in DER.
pub fn system_ca_certificates() -> Vec<Vec<u8>> {
    let load_result = rustls_native_certs::load_native_certs();
    for error in load_result.errors {
        tracing::warn!(%error, "cannot load a system CA certificate");
    }
    load_result.certs.iter().map(|certificate| certificate.to_vec()).collect()
}

impl TrustStore {
    /// Returns the system's trusted CAs. They are read once per process, because there may be hundreds of
    /// files. Fails if there are none.
    pub fn system() -> Result<TrustStore, OutboundTlsError> {
        static TRUST: OnceLock<TrustStore> = OnceLock::new();
        if let Some(trust) = TRUST.get() {
            return Ok(trust.clone());
        }
        let trust = TrustStore::from_certificates(
            system_ca_certificates().into_iter().map(CertificateDer::from).collect(),
        )?;
        Ok(TRUST.get_or_init(|| trust).clone())
    }

    /// Trusts only the CAs in a PEM file. Fails if there are none.
    pub fn from_pem(pem: &[u8]) -> Result<TrustStore, OutboundTlsError> {
        TrustStore::from_certificates(CertificateDer::pem_slice_iter(&normalize(pem)).flatten().collect())
    }

    fn from_certificates(authorities: Vec<CertificateDer<'static>>) -> Result<TrustStore, OutboundTlsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        if roots.is_empty() {
            return Err(OutboundTlsError::NoAuthorities);
        }
        let provider = crate::tls::provider();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(OutboundTlsError::Setup)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(TrustStore(Arc::new(config)))
    }

    /// Performs the TLS handshake with `host` on a connection.
    ///
    /// # Cancel safety
    /// Dropping the future closes the connection.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> Result<ClientTlsStream, OutboundTlsError> {
        let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let name =
            ServerName::try_from(inner.to_owned()).map_err(|_| OutboundTlsError::Name(host.to_owned()))?;
        TlsConnector::from(Arc::clone(&self.0))
            .connect(name, stream)
            .await
            .map_err(|error| OutboundTlsError::Handshake(Arc::new(error)))
    }
}

/// Makes the nodes' cryptography the default of the process, for HTTP clients that bring none.
pub fn install_cryptography() {
    // This fails only if it is already installed.
    let _ = Arc::unwrap_or_clone(crate::tls::provider()).install_default();
}
