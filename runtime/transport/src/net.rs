//! The peer transport: one UDP port that carries all traffic between this node and its peers.

mod certificates;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quinn::Endpoint;
use shardloom_sharding::ids::NodeId;
use shardloom_threads::CallThreads;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout, timeout_at};

use crate::class::TrafficClass;
use crate::connection::{PeerConnection, close_code};
use crate::dedicated_stream::request_on_dedicated_stream;
use crate::error::{Delivery, PeerTarget, TransportError};
use crate::handler::PeerHandler;
use crate::identity::{NodeIdentity, NodeKey};
use crate::incoming::{peer_node_id, run_accept_loop};
use crate::link::LINGER;
use crate::member::MemberConfig;
use crate::name::{join_name, node_name};
use crate::offer::offer_to;
use crate::options::PeerOptions;
#[cfg(feature = "failpoints")]
use crate::partitions::Partitions;
use crate::peer::{DialAttempt, Dialler, RemotePeer, RemotePeers};
use crate::quic::{client_config, endpoint_config};
use crate::server_state::ServerState;
use crate::socket::{InstrumentedSocket, TrafficCounters, enlarge_buffers};
use crate::threads::{NodeThreads, TAKEOVER_INTERVAL};
use crate::tls::joining_client;
use crate::token::JoinToken;
use crate::tunnel::Tunnel;
use crate::udp::MigratingUdpSocket;

/// How long `close` waits for peers to be notified.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The fingerprint used by a joining node, which has no certificate.
const NO_FINGERPRINT: [u8; 32] = [0; 32];

/// A UDP port, its connections, and the handler for incoming messages. Clones share the same transport.
///
/// Connections are dialled on demand, and two nodes normally use one for both
/// directions. The transport shuts down when the last clone is dropped or [`PeerNet::close`] is called. A
/// handler that holds a clone keeps it alive until `close`.
#[derive(Clone)]
pub struct PeerNet {
    inner: Arc<PeerNetInner>,
}

struct PeerNetInner {
    /// `None` once the transport is closed, as is `tasks`.
    endpoint: Mutex<Option<Endpoint>>,
    /// Resolves when the socket is closed.
    port_freed: Mutex<Option<oneshot::Receiver<()>>>,
    address: SocketAddr,
    options: Arc<PeerOptions>,
    #[cfg(feature = "failpoints")]
    partitions: Arc<Partitions>,
    counters: Arc<TrafficCounters>,
    /// `None` until the node has an identity.
    member: watch::Sender<Option<Arc<MemberConfig>>>,
    /// The identity presented to nodes that have the same shared secret.
    shared_identity: OnceLock<NodeIdentity>,
    serving: OnceLock<()>,
    /// Set once the node serves. The accept loop owns it.
    server: watch::Sender<Weak<ServerState>>,
    peers: Arc<RemotePeers>,
    /// The accept loop, and one task for each outgoing connection.
    tasks: Mutex<Option<JoinSet<()>>>,
    /// The cluster threads are the runtime on which the port was opened.
    threads: NodeThreads,
    udp: Weak<MigratingUdpSocket>,
}

/// Traffic statistics for metrics, in bytes of UDP payload. They include QUIC's overhead but not that of
/// lower layers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficStats {
    /// Bytes sent since the port was opened.
    pub sent_bytes: u64,
    /// Bytes received since the port was opened.
    pub received_bytes: u64,
}

impl PeerNet {
    /// Opens the port. Without an identity, the transport can only join. It accepts no connections until
    /// [`PeerNet::serve`] is called. Must be called within a tokio runtime.
    pub fn bind(address: SocketAddr, key: &NodeKey, options: PeerOptions) -> Result<PeerNet, TransportError> {
        PeerNet::bind_with_secret(address, key.endpoint_secret(), options)
    }

    /// Like [`PeerNet::bind`], for a node whose key has changed since its endpoint secret was derived.
    pub fn bind_with_secret(
        address: SocketAddr,
        endpoint_secret: [u8; 32],
        options: PeerOptions,
    ) -> Result<PeerNet, TransportError> {
        let bind_error = |error: std::io::Error| TransportError::Bind { address, reason: error.to_string() };
        let socket = std::net::UdpSocket::bind(address).map_err(bind_error)?;
        enlarge_buffers(&socket);
        let threads = NodeThreads::new(Handle::current());
        let inner = Arc::new(MigratingUdpSocket::new(socket).map_err(bind_error)?);
        let udp = Arc::downgrade(&inner);
        #[cfg(feature = "failpoints")]
        let partitions = Arc::new(Partitions::default());
        let (open, port_freed) = oneshot::channel();
        let counters = Arc::new(TrafficCounters::default());
        let socket = Arc::new(InstrumentedSocket {
            inner,
            #[cfg(feature = "failpoints")]
            partitions: Arc::clone(&partitions),
            counters: Arc::clone(&counters),
            _close_signal: open,
        });
        let mut options = options;
        for limits in &mut options.classes {
            // A frame's length field has 32 bits.
            limits.body_bytes_max = limits.body_bytes_max.min(u32::MAX as usize);
        }
        let (config, runtime) = (endpoint_config(endpoint_secret), Arc::new(threads.clone()));
        let endpoint =
            Endpoint::new_with_abstract_socket(config, None, socket, runtime).map_err(bind_error)?;
        let address = endpoint.local_addr().map_err(bind_error)?;
        let inner = PeerNetInner {
            endpoint: Mutex::new(Some(endpoint)),
            port_freed: Mutex::new(Some(port_freed)),
            address,
            options: Arc::new(options),
            #[cfg(feature = "failpoints")]
            partitions,
            counters,
            member: watch::Sender::new(None),
            shared_identity: OnceLock::new(),
            serving: OnceLock::new(),
            server: watch::Sender::default(),
            peers: Arc::default(),
            tasks: Mutex::new(Some(JoinSet::new())),
            threads,
            udp,
        };
        Ok(PeerNet { inner: Arc::new(inner) })
    }

    /// Returns the threads on which the transport runs.
    pub fn threads(&self) -> &NodeThreads {
        &self.inner.threads
    }

    /// Moves the transport's work to the call threads, as far as they keep up. All handlers of
    /// [`TrafficClass::Requests`] then run there. Only the first call has an effect. Fails if the transport
    /// is closed or the process is out of file descriptors.
    pub fn share_threads(&self, calls: CallThreads) -> Result<(), TransportError> {
        let PeerNetInner { threads, udp, address, .. } = &*self.inner;
        let (threads, udp) = (threads.clone(), udp.upgrade().ok_or(TransportError::Closed)?);
        if !threads.set_calls(calls.clone()) {
            return Ok(());
        }
        udp.register_with(calls.active())
            .map_err(|error| TransportError::Bind { address: *address, reason: error.to_string() })?;
        self.inner.spawn(async move {
            let mut turn_loop = JoinSet::new();
            turn_loop.spawn_on(threads.clone().run_turns(), calls.active());
            loop {
                sleep(TAKEOVER_INTERVAL).await;
                threads.take_over();
                // On failure, the previous runtime keeps polling the socket until the next attempt.
                let _ = udp.register_with(calls.active());
                udp.request_read();
            }
        })
    }

    /// Returns the local address.
    pub fn address(&self) -> SocketAddr {
        self.inner.address
    }

    /// Returns the bytes exchanged with peers since the port was opened.
    pub fn traffic(&self) -> TrafficStats {
        let TrafficCounters { sent, received } = &*self.inner.counters;
        TrafficStats {
            sent_bytes: sent.load(Ordering::Relaxed),
            received_bytes: received.load(Ordering::Relaxed),
        }
    }

    /// Starts accepting connections, and passes their messages to `handler`. Fails if the node has no
    /// identity, is already serving, or the transport is closed.
    pub fn serve(&self, handler: Arc<dyn PeerHandler>) -> Result<(), TransportError> {
        let member = self.member()?;
        self.inner
            .serving
            .set(())
            .map_err(|()| TransportError::Identity("this node is already serving".to_owned()))?;
        let member_updates = self.inner.member.subscribe();
        let server = Arc::new(ServerState::new(
            handler,
            Arc::clone(&self.inner.options),
            member_updates,
            self.threads().clone(),
            Arc::clone(&self.inner.peers),
        ));
        self.inner.server.send_replace(Arc::downgrade(&server));
        let endpoint = self.inner.endpoint()?;
        endpoint.set_server_config(Some(member.server.clone()));
        self.inner.spawn(run_accept_loop(endpoint, server))
    }

    /// Sends a request to `node` and waits for the reply. After an error, [`TransportError::delivery`]
    /// reports whether the peer may have acted on it.
    ///
    /// # Cancel safety
    /// Dropping the future discards the reply, but the request may still be handled. For
    /// [`TrafficClass::Requests`], the peer's running handler is dropped too.
    pub async fn request(
        &self,
        node: NodeId,
        address: SocketAddr,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, TransportError> {
        self.check_size(class, &body)?;
        check_deadline(deadline)?;
        let peer = self.peer(node);
        let permit = peer.acquire_permit(class, deadline, &self.inner.options).await?;
        let link = peer.link(address, deadline, |dial| self.dial(&peer, dial)).await?;
        link.request(class, body, deadline, permit).await
    }

    /// Opens a tunnel to `node`, which must support format level 8. Fails if there is no connection by the
    /// deadline, or there are too many tunnels. In both cases the peer has received nothing.
    pub async fn tunnel(
        &self,
        node: NodeId,
        address: SocketAddr,
        deadline: Instant,
    ) -> Result<Tunnel, TransportError> {
        check_deadline(deadline)?;
        let peer = self.peer(node);
        let permit = peer.try_acquire_tunnel_permit()?;
        let link = peer.link(address, deadline, |dial| self.dial(&peer, dial)).await?;
        let open_result = timeout_at(deadline.into(), link.tunnel(permit)).await;
        open_result.unwrap_or(Err(TransportError::Deadline { delivery: Delivery::NotSent }))
    }

    /// Sends a one-way message. Messages of one class to one peer arrive in order. If the connection breaks,
    /// messages in flight are lost, but later ones may still arrive. If it is replaced, later ones may
    /// overtake them. Fails if the message cannot be queued before the deadline.
    ///
    /// # Cancel safety
    /// If the future is dropped, the message may or may not be sent.
    pub async fn send(
        &self,
        node: NodeId,
        address: SocketAddr,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(), TransportError> {
        self.check_size(class, &body)?;
        check_deadline(deadline)?;
        let peer = self.peer(node);
        let link = peer.link(address, deadline, |dial| self.dial(&peer, dial)).await?;
        link.send(class, body, deadline).await
    }

    /// Like [`PeerNet::send`], but returns the message unless it can be queued at once.
    pub fn try_send(
        &self,
        node: NodeId,
        address: SocketAddr,
        class: TrafficClass,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(), Bytes> {
        match self.peer(node).established_link(address) {
            Some(link) if self.check_size(class, &body).is_ok() => link.try_send(class, body, deadline),
            _ => Err(body),
        }
    }

    /// Sends a request to any node of the token's cluster, over a separate connection without a client
    /// certificate. The cluster is verified before anything is sent. Returns the node that answered and its
    /// reply. Errors are as for [`PeerNet::request`].
    pub async fn join(
        &self,
        address: SocketAddr,
        token: &JoinToken,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(NodeId, Bytes), TransportError> {
        self.check_size(TrafficClass::Join, &body)?;
        let options = &self.inner.options;
        let config = joining_client(token).map_err(|error| TransportError::Identity(error.to_string()))?;
        let dialler = Dialler {
            endpoint: self.inner.endpoint()?,
            config: client_config(config, options),
            fingerprint: NO_FINGERPRINT,
            server_name: join_name(token.cluster()),
            offer: None,
            options: Arc::clone(options),
            threads: self.threads().clone(),
        };
        let connect_error = |reason| TransportError::Connect { node: PeerTarget::Any, address, reason };
        let connect_deadline = deadline.min(Instant::now() + options.connect_max);
        let connection = dialler.dial(address, connect_deadline).await.map_err(connect_error)?;
        let node = peer_node_id(&connection)
            .ok_or_else(|| connect_error("the peer did not present a node certificate".to_owned()))?;
        let conn = PeerConnection { connection, peer: PeerTarget::Node(node) };
        let reply = request_on_dedicated_stream(&conn, options, TrafficClass::Join, body, deadline).await;
        conn.connection.close(close_code::NORMAL, b"asked");
        Ok((node, reply?))
    }

    /// Removes a peer. Its connection closes after a moment, in which the peer can still get its replies.
    pub fn forget(&self, node: NodeId) {
        let Some(peer) = self.inner.peers.0.write().remove(&node) else { return };
        // Fails only if the transport has closed all connections.
        let _ = self.inner.spawn(async move {
            sleep(LINGER).await;
            peer.disconnect();
        });
    }

    /// Returns the number of open connections, in both directions.
    #[cfg(feature = "failpoints")]
    pub fn connection_count(&self) -> usize {
        self.inner.endpoint().map_or(0, |endpoint| endpoint.open_connections())
    }

    /// Simulates a network partition by dropping all packets to and from `address`.
    #[cfg(feature = "failpoints")]
    pub fn partition(&self, address: SocketAddr) {
        self.inner.partitions.partition(address);
    }

    /// Undoes [`PeerNet::partition`].
    #[cfg(feature = "failpoints")]
    pub fn heal(&self, address: SocketAddr) {
        self.inner.partitions.heal(address);
    }

    /// Simulates a network partition from all peers.
    #[cfg(feature = "failpoints")]
    pub fn partition_all(&self) {
        self.inner.partitions.partition_all();
    }

    /// Undoes [`PeerNet::partition_all`] and every [`PeerNet::partition`].
    #[cfg(feature = "failpoints")]
    pub fn heal_all(&self) {
        self.inner.partitions.heal_all();
    }

    /// Stops the handlers, notifies peers and releases the port.
    pub async fn close(&self) {
        let Some(endpoint) = lock(&self.inner.endpoint).take() else { return };
        endpoint.close(close_code::NORMAL, b"closing");
        let tasks = lock(&self.inner.tasks).take();
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
        let peers = std::mem::take(&mut *self.inner.peers.0.write());
        for peer in peers.into_values() {
            peer.disconnect();
        }
        let port_freed = lock(&self.inner.port_freed).take();
        let close_future = async {
            endpoint.wait_idle().await;
            drop(endpoint);
            if let Some(port_freed) = port_freed {
                // Nothing is ever sent: the sender is dropped with the socket.
                let _ = port_freed.await;
            }
        };
        // Peers that cannot be notified will hit their idle timeout.
        let _ = timeout(CLOSE_TIMEOUT, close_future).await;
    }

    fn member(&self) -> Result<Arc<MemberConfig>, TransportError> {
        self.inner.member.borrow().clone().ok_or(TransportError::NoIdentity)
    }

    fn peer(&self, node: NodeId) -> Arc<RemotePeer> {
        self.inner.peers.get_or_add(node, &self.inner.options)
    }

    fn dialler(&self, member: &MemberConfig, node: NodeId) -> Result<Dialler, TransportError> {
        Ok(Dialler {
            endpoint: self.inner.endpoint()?,
            config: member.client.clone(),
            fingerprint: member.fingerprint,
            server_name: node_name(member.cluster, node),
            offer: (member.node < node).then(|| offer_to(node, self.inner.server.subscribe())),
            options: Arc::clone(&self.inner.options),
            threads: self.threads().clone(),
        })
    }

    fn dial(&self, peer: &Arc<RemotePeer>, dial: DialAttempt) -> Result<(), TransportError> {
        let member = self.member()?;
        let dialler = self.dialler(&member, peer.node)?;
        self.inner.spawn(Arc::clone(peer).run_dial(dialler, dial))
    }

    fn check_size(&self, class: TrafficClass, body: &Bytes) -> Result<(), TransportError> {
        let bytes_max = self.inner.options.limits(class).body_bytes_max;
        if body.len() > bytes_max {
            return Err(TransportError::TooLarge { class, bytes: body.len(), bytes_max });
        }
        Ok(())
    }
}

impl PeerNetInner {
    fn endpoint(&self) -> Result<Endpoint, TransportError> {
        lock(&self.endpoint).clone().ok_or(TransportError::Closed)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), TransportError> {
        let mut tasks = lock(&self.tasks);
        let tasks = tasks.as_mut().ok_or(TransportError::Closed)?;
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, self.threads.cluster());
        Ok(())
    }
}

impl Drop for PeerNetInner {
    fn drop(&mut self) {
        if let Some(endpoint) = lock(&self.endpoint).take() {
            endpoint.close(close_code::NORMAL, b"closing");
        }
    }
}

/// The data behind these locks stays consistent even if a holder panics.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Fails if the deadline has passed, so that an expired message is never sent.
fn check_deadline(deadline: Instant) -> Result<(), TransportError> {
    if Instant::now() < deadline {
        return Ok(());
    }
    Err(TransportError::Deadline { delivery: Delivery::NotSent })
}
