//! The UDP socket that QUIC uses. The call threads wait for its packets, and the cluster threads read any
//! packets that they leave. See [`crate::threads`].

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Handle, Id};

use crate::threads::is_cluster_thread;

/// A UDP socket that can be moved between runtimes.
#[derive(Debug)]
pub(crate) struct MigratingUdpSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    /// The runtime that waits for packets, and the socket as registered with it.
    readable: Mutex<(Id, AsyncFd<UdpSocket>)>,
    reader: AtomicWaker,
    /// Whether to attempt the next read even without a readiness event.
    force_read: AtomicBool,
    /// Whether a call thread has emptied the socket since the last [`MigratingUdpSocket::request_read`].
    was_drained: AtomicBool,
    /// Whether the last send found the socket's buffer full.
    is_full: AtomicBool,
}

impl MigratingUdpSocket {
    /// Must be called within a tokio runtime, which initially waits for packets.
    pub(crate) fn new(socket: UdpSocket) -> io::Result<MigratingUdpSocket> {
        Ok(MigratingUdpSocket {
            state: UdpSocketState::new((&socket).into())?,
            readable: Mutex::new((Handle::current().id(), register_socket(&socket, Interest::READABLE)?)),
            socket,
            reader: AtomicWaker::new(),
            force_read: AtomicBool::new(false),
            was_drained: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
        })
    }

    /// Makes packets wake only the given runtime.
    pub(crate) fn register_with(&self, threads: &Handle) -> io::Result<()> {
        let mut readable = self.readable.lock();
        if readable.0 != threads.id() {
            let _entered = threads.enter();
            *readable = (threads.id(), register_socket(&self.socket, Interest::READABLE)?);
            self.reader.wake();
        }
        Ok(())
    }

    /// Forces a read, to pick up packets that busy threads have not noticed. Does nothing while they keep up.
    pub(crate) fn request_read(&self) {
        if self.was_drained.swap(false, Ordering::Relaxed) {
            return;
        }
        self.force_read.store(true, Ordering::Relaxed);
        self.reader.wake();
    }
}

/// Registers a duplicate of the socket with the current runtime.
#[expect(
    deprecated,
    reason = "what replaces it is unsafe, for values that do not own their descriptor: this one does"
)]
fn register_socket(socket: &UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket.try_clone()?, interest)
}

impl AsyncUdpSocket for MigratingUdpSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritablePoller { udp: self, writable: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // Fails only if the buffer is full. Packets that cannot be sent for other reasons count as lost.
        let send_result = self.state.send((&self.socket).into(), transmit);
        send_result.inspect_err(|_| self.is_full.store(true, Ordering::Relaxed))
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.reader.register(context.waker());
        let batch = buffers.len().min(BATCH_SIZE);
        let mut receive = || self.state.recv((&self.socket).into(), buffers, meta);
        if self.force_read.swap(false, Ordering::Relaxed)
            && let Ok(count) = receive()
        {
            self.force_read.fetch_or(count == batch, Ordering::Relaxed);
            return Poll::Ready(Ok(count));
        }
        let (_, readable) = &*self.readable.lock();
        loop {
            // Fails once the call threads have shut down. `request_read` then keeps the reads going.
            let Ok(mut readiness) = ready!(readable.poll_read_ready(context)) else { return Poll::Pending };
            match receive() {
                Ok(count) => {
                    // The socket is now empty, and the next packet raises a new readiness event.
                    if count < batch {
                        readiness.clear_ready();
                        self.was_drained.store(!is_cluster_thread(), Ordering::Relaxed);
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.clear_ready(),
                // The error refers to a packet sent earlier, and anyone on the network can cause it.
                Err(_) => {}
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// A poller that lets one connection wait for space in the socket's send buffer.
#[derive(Debug)]
struct WritablePoller {
    udp: Arc<MigratingUdpSocket>,
    /// Registered only while waiting. Otherwise every sent packet would wake a thread.
    writable: Option<AsyncFd<UdpSocket>>,
}

impl UdpPoller for WritablePoller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let WritablePoller { udp, writable } = self.get_mut();
        if writable.is_none() && udp.is_full.load(Ordering::Relaxed) {
            // If no descriptor is available, retry the send, because an error would close the connection.
            *writable = register_socket(&udp.socket, Interest::WRITABLE).ok();
        }
        if let Some(socket) = writable {
            drop(ready!(socket.poll_write_ready(context))?);
            udp.is_full.store(false, Ordering::Relaxed);
            *writable = None;
        }
        Poll::Ready(Ok(()))
    }
}
