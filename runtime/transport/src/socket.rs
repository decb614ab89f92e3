//! The UDP socket below QUIC, which counts traffic.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustix::net::sockopt;
use tokio::sync::oneshot;

/// The size of the socket's send and receive buffers. It must hold a burst from several peers, each of which
/// may send a log entry. The system default of 208 KiB is less than one entry. Packets that do not fit are
/// dropped, and resent tens of milliseconds later.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// Enlarges the socket's buffers as far as the system allows, so that they absorb bursts.
pub(crate) fn enlarge_buffers(socket: &UdpSocket) {
    // Only root may exceed `net.core.rmem_max`.
    if sockopt::set_socket_recv_buffer_size_force(socket, SOCKET_BUFFER_BYTES).is_err() {
        let _ = sockopt::set_socket_recv_buffer_size(socket, SOCKET_BUFFER_BYTES);
    }
    let _ = sockopt::set_socket_send_buffer_size(socket, SOCKET_BUFFER_BYTES);
}

/// The bytes of UDP payload that a socket has sent and received.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) sent: AtomicU64,
    pub(crate) received: AtomicU64,
}

/// A UDP socket that counts bytes.
#[derive(Debug)]
pub(crate) struct InstrumentedSocket {
    pub(crate) inner: Arc<dyn AsyncUdpSocket>,
    #[cfg(feature = "failpoints")]
    pub(crate) partitions: Arc<crate::partitions::Partitions>,
    pub(crate) counters: Arc<TrafficCounters>,
    /// Dropped with the socket, so that closing can wait until the port is free.
    pub(crate) _close_signal: oneshot::Sender<()>,
}

impl AsyncUdpSocket for InstrumentedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        #[cfg(feature = "failpoints")]
        if self.partitions.is_blocked(transmit.destination) {
            return Ok(());
        }
        self.inner.try_send(transmit)?;
        self.counters.sent.fetch_add(transmit.contents.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let poll_result = self.inner.poll_recv(context, buffers, meta);
        if let Poll::Ready(Ok(count)) = &poll_result {
            for meta in &mut meta[..*count] {
                self.counters.received.fetch_add(meta.len as u64, Ordering::Relaxed);
                #[cfg(feature = "failpoints")]
                if self.partitions.is_blocked(meta.addr) {
                    // The endpoint ignores an empty datagram.
                    meta.len = 0;
                }
            }
        }
        poll_result
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}
