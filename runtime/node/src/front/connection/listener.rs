//! The port that clients connect to.

use std::io;
use std::net::SocketAddr;

use axum::serve::Listener;
use shardloom_threads::Socket;
use tokio::net::TcpListener;

/// A TCP listener whose connections are set up for calls.
pub(crate) struct PlainListener(pub(crate) TcpListener);

impl Listener for PlainListener {
    type Io = Socket;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Socket, SocketAddr) {
        let (stream, address) = Listener::accept(&mut self.0).await;
        // Small replies must not wait for the acknowledgement of the one before.
        let _ = stream.set_nodelay(true);
        (Socket::new(stream), address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
