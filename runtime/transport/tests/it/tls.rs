//! Tests of TLS for HTTP clients and to outside hosts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use shardloom_threads::MigratingSocket;
use shardloom_transport::https::{HttpsAcceptor, HttpsError, PemFiles};
use shardloom_transport::outbound::{OutboundTlsError, TrustStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::fixtures::{TEST_TIMEOUT, loopback_address};

#[expect(deprecated, reason = "the tests use the cryptography of the nodes")]
pub(crate) fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

struct CertificateFiles {
    _directory: tempfile::TempDir,
    certificate: PathBuf,
    key: PathBuf,
    pem: String,
}

fn files() -> CertificateFiles {
    let certified_key = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (certificate, key) = (directory.path().join("server.crt"), directory.path().join("server.key"));
    std::fs::write(&certificate, certified_key.cert.pem()).unwrap();
    std::fs::write(&key, certified_key.signing_key.serialize_pem()).unwrap();
    CertificateFiles { _directory: directory, certificate, key, pem: certified_key.cert.pem() }
}

#[tokio::test]
async fn accepts_tls_rejects_plain_http() {
    let files = files();
    let acceptor = HttpsAcceptor::from_pem_files(&files.certificate, &files.key).unwrap();
    let listener = TcpListener::bind(loopback_address()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = async {
        let mut stream =
            acceptor.accept(MigratingSocket::new(listener.accept().await.unwrap().0)).await.unwrap();
        let mut request = [0; 4];
        stream.read_exact(&mut request).await.unwrap();
        stream.write_all(&request).await.unwrap();
        stream.shutdown().await.unwrap();
        let plain = acceptor.accept(MigratingSocket::new(listener.accept().await.unwrap().0)).await;
        assert!(plain.is_err());
    };
    let client = async {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(files.pem.as_bytes()).unwrap()).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from("localhost").unwrap();
        let tcp = TcpStream::connect(address).await.unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap();
        stream.write_all(b"ping").await.unwrap();
        let mut reply = Vec::new();
        stream.read_to_end(&mut reply).await.unwrap();
        assert_eq!(reply, b"ping");
        let mut plain = TcpStream::connect(address).await.unwrap();
        plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    };
    let exchange = async { tokio::join!(server, client) };
    tokio::time::timeout(TEST_TIMEOUT, exchange).await.unwrap();
}

#[test]
fn reload_detects_changes_reports_errors_once() {
    let (next, files) = (files(), files());
    let mut pem = PemFiles::new(&files.certificate, &files.key);
    assert!(pem.reload().unwrap().is_some(), "they were never read");
    assert!(pem.reload().unwrap().is_none(), "nothing is new");
    std::fs::copy(&next.certificate, &files.certificate).unwrap();
    assert!(matches!(pem.reload(), Err(HttpsError::KeyMismatch { .. })), "the key is another's");
    assert!(pem.reload().unwrap().is_none(), "it was said");
    std::fs::copy(&next.key, &files.key).unwrap();
    assert!(pem.reload().unwrap().is_some(), "both are the next ones");
    std::fs::remove_file(&files.key).unwrap();
    assert!(matches!(pem.reload(), Err(HttpsError::Read { .. })));
}

#[test]
fn errors_name_the_file() {
    let (other_files, files) = (files(), files());
    let load_error =
        |certificate: &Path, key: &Path| HttpsAcceptor::from_pem_files(certificate, key).unwrap_err();
    let nowhere = Path::new("/nowhere/at.all");
    assert!(matches!(load_error(nowhere, &files.key), HttpsError::Read { path, .. } if path == nowhere));
    assert!(
        matches!(load_error(&files.certificate, nowhere), HttpsError::Read { path, .. } if path == nowhere)
    );
    assert!(
        matches!(load_error(&files.key, &files.key), HttpsError::Content { path, .. } if path == files.key)
    );
    let swapped_error = load_error(&files.certificate, &files.certificate);
    assert!(matches!(swapped_error, HttpsError::Content { path, .. } if path == files.certificate));
    let mismatch_error = load_error(&files.certificate, &other_files.key).to_string();
    assert!(
        mismatch_error.contains("server.crt") && mismatch_error.contains("cannot be used together"),
        "{mismatch_error}"
    );
}

#[tokio::test]
async fn outbound_verifies_name_and_ca() {
    let (other_files, files) = (files(), files());
    let acceptor = HttpsAcceptor::from_pem_files(&files.certificate, &files.key).unwrap();
    let listener = TcpListener::bind(loopback_address()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let (trusted_store, untrusted_store) = (
        TrustStore::from_pem(files.pem.as_bytes()).unwrap(),
        TrustStore::from_pem(other_files.pem.as_bytes()).unwrap(),
    );
    for (trust, name, is_valid) in [
        (&trusted_store, "localhost", true),
        (&trusted_store, "other.test", false),
        (&untrusted_store, "localhost", false),
    ] {
        let server =
            async { acceptor.accept(MigratingSocket::new(listener.accept().await.unwrap().0)).await.is_ok() };
        let client = async {
            let tcp = TcpStream::connect(address).await.unwrap();
            trust.connect(name, tcp).await
        };
        let handshake = async { tokio::join!(server, client) };
        let (_, connect_result) = tokio::time::timeout(TEST_TIMEOUT, handshake).await.unwrap();
        assert_eq!(connect_result.is_ok(), is_valid, "{name}");
        assert!(is_valid || matches!(connect_result, Err(OutboundTlsError::Handshake(_))));
    }
    assert!(matches!(TrustStore::from_pem(b"nothing"), Err(OutboundTlsError::NoAuthorities)));
}
