//! The node's HTTP servers.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::serve::Listener;
use prometheus_client::metrics::gauge::Gauge;
use tokio_util::sync::CancellationToken;

use crate::ingress::connection::{self, TlsMode};
use crate::ingress::connection_limits::connection_limits;
use crate::server::NodeServer;
use crate::server::shutdown::Shutdown;

/// Maximum number of connections on the admin address. Each browser opens six, plus some for event streams.
const ADMIN_CONNECTIONS_MAX: usize = 512;

impl NodeServer {
    /// Serves clients until [`NodeServer::shut_down`] is called and the last connection has closed.
    ///
    /// # Cancel safety
    /// Dropping the future aborts all connections.
    pub async fn serve<L: Listener<Addr = SocketAddr>>(self: &Arc<Self>, listener: L, tls_mode: TlsMode) {
        let routes = super::for_clients(self);
        let limits =
            connection_limits(&self.limits, &self.timings, self.metrics.connections.clone(), tls_mode);
        connection::serve(listener, routes, limits, self.shutdown.clone()).await;
    }

    /// Like [`NodeServer::serve`], but for the admin address.
    pub async fn serve_admin<L: Listener<Addr = SocketAddr>>(
        self: &Arc<Self>,
        listener: L,
        tls_mode: TlsMode,
    ) {
        let routes = super::for_admin(self);
        let limits = connection_limits(&self.limits, &self.timings, Gauge::default(), tls_mode);
        let limits = connection::ConnectionLimits { connections: ADMIN_CONNECTIONS_MAX, ..limits };
        // Use a separate `done` token: this server finishing does not mean that all clients have been served.
        let shutdown = Shutdown { done: CancellationToken::new(), ..self.shutdown.clone() };
        connection::serve(listener, routes, limits, shutdown).await;
    }
}
