//! HTTPS: a listener that yields connections after their TLS handshake, and reloads its certificate when the
//! files change.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use shardloom_transport::https::{HttpsAcceptor, HttpsError, PemFiles, ServerTlsStream};
use tokio::net::TcpListener;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::listener::PlainListener;
use crate::server::certificate_expiry::CertificateExpiry;

/// Maximum number of concurrent handshakes. Each costs a signature, and unauthenticated clients can start any
/// number of them.
const HANDSHAKES_MAX: usize = 256;

/// Interval between checks of the certificate files. Certificates are renewed days before they expire.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The PEM files, and a new acceptor if they have changed.
type ReloadResult = (PemFiles, Result<Option<HttpsAcceptor>, HttpsError>);

/// A TLS listener. Slow handshakes do not block other connections.
pub(crate) struct TlsListener {
    listener: PlainListener,
    acceptor: HttpsAcceptor,
    handshakes: JoinSet<io::Result<(ServerTlsStream, SocketAddr)>>,
    reload_timer: Interval,
    /// `None` while a reload is in progress.
    files: Option<PemFiles>,
    reloads: JoinSet<ReloadResult>,
    expiry: Arc<CertificateExpiry>,
}

impl TlsListener {
    /// Serves `listener` with the certificate chain and key in these PEM files, and reports the certificate's
    /// expiry time to `expiry`. Errors name the offending file.
    pub(crate) fn open(
        listener: TcpListener,
        certificate: &Path,
        key: &Path,
        expiry: Arc<CertificateExpiry>,
    ) -> Result<TlsListener, HttpsError> {
        let acceptor = HttpsAcceptor::from_pem_files(certificate, key)?;
        expiry.set(acceptor.expires_unix_ms());
        let mut reload_timer = interval(RELOAD_INTERVAL);
        reload_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let files = Some(PemFiles::new(certificate, key));
        Ok(TlsListener {
            listener: PlainListener(listener),
            acceptor,
            handshakes: JoinSet::new(),
            reload_timer,
            files,
            reloads: JoinSet::new(),
            expiry,
        })
    }

    /// Applies the result of a reload. Open connections keep their original certificate.
    fn apply_reload(&mut self, reload_result: Result<ReloadResult, JoinError>) {
        let Ok((files, reload_result)) = reload_result else {
            tracing::error!(
                "HTTPS certificate reload task failed: restart the node to load a new certificate"
            );
            return;
        };
        self.files = Some(files);
        match reload_result {
            Ok(Some(acceptor)) => {
                self.expiry.set(acceptor.expires_unix_ms());
                self.acceptor = acceptor;
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to reload the HTTPS certificate; keeping the previous one");
            }
        }
    }
}

impl Listener for TlsListener {
    type Io = ServerTlsStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (ServerTlsStream, SocketAddr) {
        loop {
            tokio::select! {
                (stream, address) = self.listener.accept(),
                    if self.handshakes.len() < HANDSHAKES_MAX =>
                {
                    let acceptor = self.acceptor.clone();
                    self.handshakes.spawn(async move { Ok((acceptor.accept(stream).await?, address)) });
                }
                _ = self.reload_timer.tick(), if self.files.is_some() => {
                    if let Some(mut files) = self.files.take() {
                        self.reloads.spawn_blocking(move || {
                            let reload_result = files.reload();
                            (files, reload_result)
                        });
                    }
                }
                Some(reload_result) = self.reloads.join_next(), if !self.reloads.is_empty() => self.apply_reload(reload_result),
                Some(done) = self.handshakes.join_next(), if !self.handshakes.is_empty() => match done {
                    Ok(Ok(accepted)) => return accepted,
                    Ok(Err(error)) => tracing::debug!(%error, "a client did not finish its TLS handshake"),
                    Err(error) => tracing::debug!(%error, "TLS handshake task failed"),
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
