//! The TCP listener for client connections.

use std::io;
use std::net::SocketAddr;

use axum::serve::Listener;
use shardloom_threads::MigratingSocket;
use tokio::net::TcpListener;

/// A TCP listener that configures its connections for low latency.
pub(crate) struct PlainListener(pub(crate) TcpListener);

impl Listener for PlainListener {
    type Io = MigratingSocket;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (MigratingSocket, SocketAddr) {
        let (stream, address) = Listener::accept(&mut self.0).await;
        // Disable Nagle's algorithm, so that a small response does not wait for the previous one's ACK.
        let _ = stream.set_nodelay(true);
        (MigratingSocket::new(stream), address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
