//! The system's UDP socket, as QUIC uses it. The threads of calls wait for its packets, and the cluster's threads
//! read what these have left there: see [`crate::threads`].

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use futures::task::AtomicWaker;
use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Handle, Id};

/// A socket whose packets wake threads that can be changed.
#[derive(Debug)]
pub(crate) struct Udp {
    socket: UdpSocket,
    state: UdpSocketState,
    /// The threads that wait for packets, and the same socket as they know it.
    readable: Mutex<(Id, AsyncFd<UdpSocket>)>,
    reader: AtomicWaker,
    /// Whether the next read is tried even if no packet was reported.
    reads_anyway: AtomicBool,
    /// Whether the last packet found no room.
    is_full: AtomicBool,
}

impl Udp {
    /// Must be called within a tokio runtime, which waits for packets at first.
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Udp> {
        Ok(Udp {
            state: UdpSocketState::new((&socket).into())?,
            readable: Mutex::new((Handle::current().id(), watched(&socket, Interest::READABLE)?)),
            socket,
            reader: AtomicWaker::new(),
            reads_anyway: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
        })
    }

    /// Has packets wake these threads, and no others.
    pub(crate) fn wait_on(&self, threads: &Handle) -> io::Result<()> {
        let mut readable = self.readable.lock().unwrap_or_else(PoisonError::into_inner);
        if readable.0 != threads.id() {
            let _entered = threads.enter();
            *readable = (threads.id(), watched(&self.socket, Interest::READABLE)?);
            self.reader.wake();
        }
        Ok(())
    }

    /// Has the socket read, for packets that busy threads have not noticed.
    pub(crate) fn look(&self) {
        self.reads_anyway.store(true, Ordering::Relaxed);
        self.reader.wake();
    }
}

/// The same socket, known to the current runtime.
#[expect(
    deprecated,
    reason = "what replaces it is unsafe, for values that do not own their descriptor: this one does"
)]
fn watched(socket: &UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket.try_clone()?, interest)
}

impl AsyncUdpSocket for Udp {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Room { udp: self, writable: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // It fails for lack of room alone: other packets that cannot be sent count as lost.
        let sent = self.state.send((&self.socket).into(), transmit);
        sent.inspect_err(|_| self.is_full.store(true, Ordering::Relaxed))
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
        if self.reads_anyway.swap(false, Ordering::Relaxed)
            && let Ok(count) = receive()
        {
            self.reads_anyway.fetch_or(count == batch, Ordering::Relaxed);
            return Poll::Ready(Ok(count));
        }
        let (_, readable) = &*self.readable.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            // It fails once the threads of calls have ended, and `look` goes on.
            let Ok(mut reported) = ready!(readable.poll_read_ready(context)) else { return Poll::Pending };
            match receive() {
                Ok(count) => {
                    // The socket is empty then, and the next packet is reported anew.
                    if count < batch {
                        reported.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => reported.clear_ready(),
                // It tells of a packet that was sent earlier, and anybody can cause it.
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

/// Lets one connection wait for room in the socket.
#[derive(Debug)]
struct Room {
    udp: Arc<Udp>,
    /// Only while it waits: else each packet that leaves would wake a thread.
    writable: Option<AsyncFd<UdpSocket>>,
}

impl UdpPoller for Room {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Room { udp, writable } = self.get_mut();
        if writable.is_none() && udp.is_full.load(Ordering::Relaxed) {
            // Without a descriptor to spare it tries again: an error would end the connection.
            *writable = watched(&udp.socket, Interest::WRITABLE).ok();
        }
        if let Some(socket) = writable {
            drop(ready!(socket.poll_write_ready(context))?);
            udp.is_full.store(false, Ordering::Relaxed);
            *writable = None;
        }
        Poll::Ready(Ok(()))
    }
}
