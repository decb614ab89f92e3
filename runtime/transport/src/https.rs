//! TLS for HTTP clients, with the operator's certificate and key from two PEM files. Unlike node
//! certificates, these expire, so the files can be replaced while in use.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest, Sha256};
use shardloom_threads::MigratingSocket;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::pem::{missing_block_message, normalize};

/// A server-side TLS stream over TCP.
pub type ServerTlsStream = tokio_rustls::server::TlsStream<MigratingSocket>;

/// The timeout for a client's handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// An error from loading the HTTPS certificate or key. It always names the file.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    /// The file cannot be read.
    #[error("cannot read {role} {path}")]
    Read {
        /// The file's role: certificate or key.
        role: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The file's contents are invalid.
    #[error("{path} contains no valid PEM {role}: {reason}")]
    Content {
        /// The file's role: certificate or key.
        role: &'static str,
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// Each file is well-formed, but TLS cannot use them together.
    #[error("the certificate {certificate} and the key {key} cannot be used together: {reason}")]
    KeyMismatch { certificate: PathBuf, key: PathBuf, reason: rustls::Error },
}

/// An acceptor of TLS connections from HTTP clients.
#[derive(Clone)]
pub struct HttpsAcceptor {
    acceptor: TlsAcceptor,
    expires_unix_ms: Option<u64>,
}

impl HttpsAcceptor {
    /// Reads a certificate chain (the server's certificate first) and its key.
    pub fn from_pem_files(certificate: &Path, key: &Path) -> Result<HttpsAcceptor, HttpsError> {
        let (certificate_pem, key_pem) = (read("the certificate", certificate)?, read("the key", key)?);
        HttpsAcceptor::from_pem(certificate, &certificate_pem, key, &key_pem)
    }

    /// Creates an acceptor from the path and contents of each file.
    fn from_pem(
        certificate: &Path,
        certificate_pem: &[u8],
        key: &Path,
        key_pem: &[u8],
    ) -> Result<HttpsAcceptor, HttpsError> {
        // The library's errors quote the file, which may contain a private key.
        let content_error = |role, path: &Path, pem: &[u8], error: pem::Error| {
            let reason = match error {
                pem::Error::NoItemsFound => missing_block_message(pem, role),
                _ if String::from_utf8_lossy(pem).contains("ENCRYPTED") => missing_block_message(pem, role),
                _ => "the file is damaged or incomplete; copy it again".to_owned(),
            };
            HttpsError::Content { role, path: path.to_owned(), reason }
        };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&normalize(certificate_pem)).collect();
        let certificate_error = |error| content_error("certificate", certificate, certificate_pem, error);
        let chain = chain.map_err(certificate_error)?;
        if chain.is_empty() {
            return Err(certificate_error(pem::Error::NoItemsFound));
        }
        let expires_unix_ms = x509_parser::parse_x509_certificate(&chain[0])
            .ok()
            .and_then(|(_, leaf)| u64::try_from(leaf.validity().not_after.timestamp()).ok())
            .map(|seconds| seconds * 1_000);
        let secret = PrivateKeyDer::from_pem_slice(&normalize(key_pem))
            .map_err(|error| content_error("private key", key, key_pem, error))?;
        let config = ServerConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, secret));
        let mut config = config.map_err(|reason| HttpsError::KeyMismatch {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            reason,
        })?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(HttpsAcceptor { acceptor: TlsAcceptor::from(Arc::new(config)), expires_unix_ms })
    }

    /// Returns the expiry time of the server's certificate, if it could be parsed.
    pub fn expires_unix_ms(&self) -> Option<u64> {
        self.expires_unix_ms
    }

    /// Performs the TLS handshake on a newly accepted connection. Fails if the client does not speak TLS or
    /// times out.
    ///
    /// # Cancel safety
    /// Dropping the future closes the connection.
    pub async fn accept(&self, stream: MigratingSocket) -> io::Result<ServerTlsStream> {
        match timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(stream)).await {
            Ok(accepted) => accepted,
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out")),
        }
    }
}

/// The paths of a certificate chain and its key, and a hash of their contents when last read.
#[derive(Debug)]
pub struct PemFiles {
    certificate: PathBuf,
    key: PathBuf,
    last_hash: Option<[u8; 32]>,
}

impl PemFiles {
    pub fn new(certificate: &Path, key: &Path) -> PemFiles {
        PemFiles { certificate: certificate.to_owned(), key: key.to_owned(), last_hash: None }
    }

    /// Reads the files, and returns a new acceptor if their contents have changed. Blocks on disk I/O.
    ///
    /// Unusable contents are reported only once, and may mean that only one of the two files has been
    /// replaced so far.
    pub fn reload(&mut self) -> Result<Option<HttpsAcceptor>, HttpsError> {
        let certificate_pem = read("the certificate", &self.certificate)?;
        let key_pem = read("the key", &self.key)?;
        let mut hash = Sha256::new();
        hash.update((certificate_pem.len() as u64).to_le_bytes());
        hash.update(&certificate_pem);
        hash.update(&key_pem);
        let digest: [u8; 32] = hash.finalize().into();
        if self.last_hash.replace(digest) == Some(digest) {
            return Ok(None);
        }
        HttpsAcceptor::from_pem(&self.certificate, &certificate_pem, &self.key, &key_pem).map(Some)
    }
}

impl std::fmt::Debug for HttpsAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acceptor")
    }
}

fn read(role: &'static str, path: &Path) -> Result<Vec<u8>, HttpsError> {
    std::fs::read(path).map_err(|source| HttpsError::Read { role, path: path.to_owned(), source })
}
