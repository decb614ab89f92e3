//! A UDP socket that can drop the traffic of chosen addresses. Tests and failpoints use it to simulate
//! partitions. It sits below QUIC, so everything above behaves as in a real partition.

use std::collections::HashSet;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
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

/// The simulated network partitions.
#[derive(Debug, Default)]
pub(crate) struct Partitions {
    /// Whether there is any partition. The common case of none costs one atomic load per packet.
    any: AtomicBool,
    blocked: RwLock<BlockedAddresses>,
}

#[derive(Debug, Default)]
struct BlockedAddresses {
    all: bool,
    addresses: HashSet<SocketAddr>,
}

impl Partitions {
    pub(crate) fn partition(&self, address: SocketAddr) {
        self.update(|blocked| {
            blocked.addresses.insert(address);
        });
    }

    pub(crate) fn heal(&self, address: SocketAddr) {
        self.update(|blocked| {
            blocked.addresses.remove(&address);
        });
    }

    pub(crate) fn partition_all(&self) {
        self.update(|blocked| blocked.all = true);
    }

    pub(crate) fn heal_all(&self) {
        self.update(|blocked| *blocked = BlockedAddresses::default());
    }

    fn update(&self, change: impl FnOnce(&mut BlockedAddresses)) {
        let mut blocked = self.blocked.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut blocked);
        self.any.store(blocked.all || !blocked.addresses.is_empty(), Ordering::Release);
    }

    fn is_blocked(&self, address: SocketAddr) -> bool {
        if !self.any.load(Ordering::Acquire) {
            return false;
        }
        let blocked = self.blocked.read().unwrap_or_else(PoisonError::into_inner);
        blocked.all || blocked.addresses.contains(&address)
    }
}

/// The bytes of UDP payload that a socket has sent and received.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) sent: AtomicU64,
    pub(crate) received: AtomicU64,
}

/// A UDP socket that counts bytes, and drops packets to and from partitioned addresses.
#[derive(Debug)]
pub(crate) struct InstrumentedSocket {
    pub(crate) inner: Arc<dyn AsyncUdpSocket>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) counters: Arc<TrafficCounters>,
    /// Dropped with the socket, so that closing can wait until the port is free.
    pub(crate) _open: oneshot::Sender<()>,
}

impl AsyncUdpSocket for InstrumentedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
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
        let received = self.inner.poll_recv(context, buffers, meta);
        if let Poll::Ready(Ok(count)) = &received {
            for meta in &mut meta[..*count] {
                self.counters.received.fetch_add(meta.len as u64, Ordering::Relaxed);
                if self.partitions.is_blocked(meta.addr) {
                    // The endpoint ignores an empty datagram.
                    meta.len = 0;
                }
            }
        }
        received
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
