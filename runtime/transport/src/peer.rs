//! The connection to one peer, which is dialled on demand and redialled with backoff.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use quinn::{ClientConfig, Connection, Endpoint};
use shardloom_sharding::ids::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout_at;

use crate::class::TrafficClass;
use crate::connection::{CloseGuard, PeerConnection, close_code, rejection_reason};
use crate::error::{Delivery, PeerTarget, TransportError, UNSUPPORTED_RELEASE};
use crate::link::{LinkOrigin, PeerLink, release};
use crate::options::PeerOptions;
use crate::threads::NodeThreads;
use crate::tunnel::TUNNELS_MAX;

/// A connection that breaks sooner than this counts as a failed dial, so that a peer that accepts and then
/// rejects is not dialled in a tight loop.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The peers that this node has contacted, or that have offered a connection.
#[derive(Default)]
pub(crate) struct RemotePeers(pub(crate) RwLock<BTreeMap<NodeId, Arc<RemotePeer>>>);

impl RemotePeers {
    pub(crate) fn get_or_add(&self, node: NodeId, options: &PeerOptions) -> Arc<RemotePeer> {
        if let Some(peer) = self.0.read().get(&node) {
            return Arc::clone(peer);
        }
        Arc::clone(self.0.write().entry(node).or_insert_with(|| Arc::new(RemotePeer::new(node, options))))
    }
}

/// The connection state and in-flight limits for one peer.
pub(crate) struct RemotePeer {
    pub(crate) node: NodeId,
    state: watch::Sender<ConnectionState>,
    dials: AtomicU64,
    /// Whether the peer has been reported as running an unsupported release.
    is_unsupported: AtomicBool,
    in_flight: [Arc<Semaphore>; TrafficClass::ALL.len()],
    tunnels: Arc<Semaphore>,
}

#[derive(Clone)]
enum ConnectionState {
    /// Never dialled, or a long-lived connection ended. The next request dials.
    Idle,
    Dialling(DialAttempt),
    Up(SocketAddr, Arc<PeerLink>),
    /// The last dial failed.
    Down {
        address: SocketAddr,
        until: Instant,
        failures: u32,
        error: TransportError,
    },
}

/// A dial in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DialAttempt {
    number: u64,
    address: SocketAddr,
    /// The number of earlier failed dials.
    failures: u32,
}

/// Offers a connection to its peer, and serves it until the peer returns it.
pub(crate) type OfferFn = Arc<dyn Fn(Connection, Weak<CloseGuard>) -> BoxFuture<'static, ()> + Send + Sync>;

/// The endpoint and configuration needed to dial a peer.
#[derive(Clone)]
pub(crate) struct Dialler {
    pub(crate) endpoint: Endpoint,
    pub(crate) config: ClientConfig,
    /// The SHA-256 of the certificate that this node presents.
    pub(crate) fingerprint: [u8; 32],
    pub(crate) server_name: String,
    /// Set if the connection is to be offered to the peer.
    pub(crate) offer: Option<OfferFn>,
    pub(crate) options: Arc<PeerOptions>,
    pub(crate) threads: NodeThreads,
}

impl RemotePeer {
    pub(crate) fn new(node: NodeId, options: &PeerOptions) -> RemotePeer {
        let in_flight =
            TrafficClass::ALL.map(|class| Arc::new(Semaphore::new(options.limits(class).in_flight_max)));
        let tunnels = Arc::new(Semaphore::new(TUNNELS_MAX));
        RemotePeer {
            node,
            state: watch::Sender::new(ConnectionState::Idle),
            dials: AtomicU64::new(0),
            is_unsupported: AtomicBool::new(false),
            in_flight,
            tunnels,
        }
    }

    /// Acquires a permit for a tunnel to this peer, without waiting.
    pub(crate) fn try_acquire_tunnel_permit(&self) -> Result<OwnedSemaphorePermit, TransportError> {
        let overload_error = TransportError::Overloaded { class: TrafficClass::Requests, at_peer: false };
        Arc::clone(&self.tunnels).try_acquire_owned().map_err(|_| overload_error)
    }

    /// Acquires an in-flight permit, waiting briefly if necessary.
    pub(crate) async fn acquire_permit(
        &self,
        class: TrafficClass,
        deadline: Instant,
        options: &PeerOptions,
    ) -> Result<OwnedSemaphorePermit, TransportError> {
        let permits = &self.in_flight[class.index()];
        if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
            return Ok(permit);
        }
        let wait_deadline = deadline.min(Instant::now() + options.in_flight_wait_max);
        match timeout_at(wait_deadline.into(), Arc::clone(permits).acquire_owned()).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(TransportError::Closed),
            Err(_) => Err(TransportError::Overloaded { class, at_peer: false }),
        }
    }

    /// Returns the connection to the peer. If there is none, exactly one caller starts a dial by calling
    /// `dial`.
    ///
    /// # Cancel safety
    /// Cancel safe, because the dial is not owned by any caller.
    pub(crate) async fn link(
        self: &Arc<Self>,
        address: SocketAddr,
        deadline: Instant,
        dial: impl Fn(DialAttempt) -> Result<(), TransportError>,
    ) -> Result<Arc<PeerLink>, TransportError> {
        if let Some(link) = self.established_link(address) {
            return Ok(link);
        }
        let mut state = self.state.subscribe();
        let mut has_waited = false;
        loop {
            let current = state.borrow_and_update().clone();
            match current {
                // An established connection is authenticated, so its address does not matter. A new caller
                // with a different address may have newer information, and dials it. A caller that has waited
                // accepts the dial's result. Otherwise callers with two addresses would replace each other's
                // dials forever.
                ConnectionState::Up(current_address, link) if has_waited || current_address == address => {
                    return Ok(link);
                }
                ConnectionState::Down { error, .. } if has_waited => return Err(error),
                ConnectionState::Down { address: current_address, until, error, .. }
                    if current_address == address && until > Instant::now() =>
                {
                    return Err(TransportError::BackingOff {
                        node: self.node,
                        address,
                        wait: until - Instant::now(),
                        reason: error.to_string(),
                    });
                }
                ConnectionState::Dialling(attempt) if has_waited || attempt.address == address => {}
                ConnectionState::Idle
                | ConnectionState::Up(..)
                | ConnectionState::Down { .. }
                | ConnectionState::Dialling(_) => {
                    if let Some(attempt) = self.start_dial(address)
                        && let Err(error) = dial(attempt)
                    {
                        self.disconnect();
                        return Err(error);
                    }
                }
            }
            has_waited = true;
            match timeout_at(deadline.into(), state.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(TransportError::Closed),
                Err(_) => return Err(TransportError::Deadline { delivery: Delivery::NotSent }),
            }
        }
    }

    pub(crate) fn established_link(&self, address: SocketAddr) -> Option<Arc<PeerLink>> {
        match &*self.state.borrow() {
            ConnectionState::Up(current_address, link) if *current_address == address => {
                Some(Arc::clone(link))
            }
            _ => None,
        }
    }

    /// Switches to a connection that the peer has dialled from `address`, and runs until it ends. Does
    /// nothing if this node is using another address.
    pub(crate) async fn run_borrowed(&self, options: &PeerOptions, address: SocketAddr, link: PeerLink) {
        let connection = link.conn.connection.clone();
        let mut previous = ConnectionState::Idle;
        let is_accepted = self.state.send_if_modified(|state| {
            if let ConnectionState::Up(current, _)
            | ConnectionState::Dialling(DialAttempt { address: current, .. }) = state
                && *current != address
            {
                return false;
            }
            previous = std::mem::replace(state, ConnectionState::Up(address, Arc::new(link)));
            true
        });
        let release_previous = async {
            if let ConnectionState::Up(_, link) = previous {
                release(link).await;
            }
        };
        if is_accepted {
            tokio::join!(self.run_link(options, connection, address, 0), release_previous);
        }
    }

    /// Marks the peer as being dialled. Returns `None` if a dial or connection to this address already
    /// exists.
    fn start_dial(&self, address: SocketAddr) -> Option<DialAttempt> {
        let mut attempt = None;
        self.state.send_if_modified(|state| {
            let failures = match state {
                ConnectionState::Dialling(DialAttempt { address: current_address, .. })
                | ConnectionState::Up(current_address, _)
                    if *current_address == address =>
                {
                    return false;
                }
                ConnectionState::Down { failures, .. } => *failures,
                _ => 0,
            };
            let dial = DialAttempt { number: self.dials.fetch_add(1, Ordering::Relaxed), address, failures };
            attempt = Some(dial);
            *state = ConnectionState::Dialling(dial);
            true
        });
        attempt
    }

    /// Closes the connection.
    pub(crate) fn disconnect(&self) {
        if let ConnectionState::Up(_, link) = self.state.send_replace(ConnectionState::Idle) {
            link.conn.connection.close(close_code::NORMAL, b"forgotten");
        }
    }

    /// Dials the peer and runs until the connection ends. Returns immediately if another dial replaces this
    /// one, since each would otherwise hold memory until it times out.
    pub(crate) async fn run_dial(self: Arc<Self>, dialler: Dialler, dial: DialAttempt) {
        let DialAttempt { address, failures, .. } = dial;
        let is_current =
            |state: &ConnectionState| matches!(state, ConnectionState::Dialling(current) if *current == dial);
        let mut state = self.state.subscribe();
        let superseded_signal = async { drop(state.wait_for(|state| !is_current(state)).await) };
        let dial_result = tokio::select! {
            () = superseded_signal => return,
            dial_result = dialler.dial(address, Instant::now() + dialler.options.connect_max) => dial_result,
        };
        match dial_result {
            Ok(connection) => {
                let (link, link_task) = self.new_link(&dialler, connection, address, failures);
                let is_up = self.state.send_if_modified(|state| {
                    let is_wanted = is_current(state);
                    if is_wanted {
                        *state = ConnectionState::Up(address, link);
                    }
                    is_wanted
                });
                if is_up {
                    link_task.await;
                }
            }
            Err(reason) => {
                // Only an operator can resolve this, so it is logged as an error, once per peer.
                if reason == UNSUPPORTED_RELEASE && !self.is_unsupported.swap(true, Ordering::Relaxed) {
                    tracing::error!(node = %self.node, %address, "{reason}");
                }
                tracing::debug!(node = %self.node, %address, reason, "cannot connect to peer");
                let error = TransportError::Connect { node: PeerTarget::Node(self.node), address, reason };
                let down_state = self.down_state(&dialler.options, address, failures, error);
                self.state.send_if_modified(|state| {
                    let is_wanted = is_current(state);
                    if is_wanted {
                        *state = down_state;
                    }
                    is_wanted
                });
            }
        }
    }

    /// Waits until the current connection has ended.
    async fn run_link(
        &self,
        options: &PeerOptions,
        connection: Connection,
        address: SocketAddr,
        failures: u32,
    ) {
        let start_time = Instant::now();
        let closed = connection.closed().await;
        tracing::debug!(node = %self.node, %address, reason = %closed, "outgoing peer connection closed");
        let reason = rejection_reason(&closed).unwrap_or_else(|| closed.to_string());
        let error = TransportError::Connect { node: PeerTarget::Node(self.node), address, reason };
        let next = match start_time.elapsed() < STABLE_AFTER {
            true => self.down_state(options, address, failures, error),
            false => ConnectionState::Idle,
        };
        self.state.send_if_modified(|state| {
            // The connection may have been replaced.
            let is_current = matches!(state, ConnectionState::Up(_, link) if link.conn.connection.stable_id() == connection.stable_id());
            if is_current {
                *state = next;
            }
            is_current
        });
    }

    /// Returns the link for a dialled connection, and a future that runs until the connection ends.
    fn new_link(
        self: &Arc<Self>,
        dialler: &Dialler,
        connection: Connection,
        address: SocketAddr,
        failures: u32,
    ) -> (Arc<PeerLink>, impl Future<Output = ()> + Send + use<>) {
        let guard = Arc::new(CloseGuard(connection.clone()));
        let weak_guard = Arc::downgrade(&guard);
        let link = PeerLink::new(
            PeerConnection { connection: connection.clone(), peer: PeerTarget::Node(self.node) },
            LinkOrigin::Dialled { _guard: guard },
            dialler.fingerprint,
            Arc::clone(&dialler.options),
            dialler.threads.clone(),
        );
        let peer = Arc::clone(self);
        let options = Arc::clone(&dialler.options);
        let offer = dialler.offer.clone();
        let task = async move {
            let share = async {
                if let Some(offer) = offer {
                    offer(connection.clone(), weak_guard).await;
                }
            };
            tokio::join!(peer.run_link(&options, connection.clone(), address, failures), share);
        };
        (Arc::new(link), task)
    }

    fn down_state(
        &self,
        options: &PeerOptions,
        address: SocketAddr,
        failures: u32,
        error: TransportError,
    ) -> ConnectionState {
        let delay = backoff(options, self.node, failures);
        ConnectionState::Down { address, until: Instant::now() + delay, failures: failures + 1, error }
    }

    /// Returns the current connection and its address, after waiting for any dial in progress.
    pub(crate) async fn current_link(&self) -> Option<(SocketAddr, Arc<PeerLink>)> {
        let mut state = self.state.subscribe();
        loop {
            let current = state.borrow_and_update().clone();
            match current {
                ConnectionState::Up(address, link) => return Some((address, link)),
                ConnectionState::Dialling(_) => state.changed().await.ok()?,
                ConnectionState::Idle | ConnectionState::Down { .. } => return None,
            }
        }
    }

    /// Returns the current QUIC connection, if there is one.
    pub(crate) fn connection(&self) -> Option<Connection> {
        match &*self.state.borrow() {
            ConnectionState::Up(_, link) => Some(link.conn.connection.clone()),
            _ => None,
        }
    }

    /// Replaces the current connection with a new one. Existing users finish on the old one. If no new
    /// connection can be made within `retry_max`, the old one is closed anyway. On success, returns a future
    /// that runs until the new connection ends.
    pub(crate) async fn replace(
        self: &Arc<Self>,
        dialler: &Dialler,
        address: SocketAddr,
        old_link: &Arc<PeerLink>,
        retry_max: Duration,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let (started, mut failures) = (Instant::now(), 0);
        while old_link.conn.connection.close_reason().is_none() {
            match dialler.dial(address, Instant::now() + dialler.options.connect_max).await {
                Ok(connection) => {
                    let (link, link_task) = self.new_link(dialler, connection, address, 0);
                    let is_replaced = self.state.send_if_modified(|state| {
                        let is_current =
                            matches!(state, ConnectionState::Up(_, now) if Arc::ptr_eq(now, old_link));
                        if is_current {
                            *state = ConnectionState::Up(address, link);
                        }
                        is_current
                    });
                    return is_replaced.then_some(link_task);
                }
                Err(reason) => {
                    tracing::debug!(
                        node = %self.node, %address, reason,
                        "cannot replace peer connection yet"
                    );
                    if started.elapsed() >= retry_max {
                        old_link
                            .conn
                            .connection
                            .close(close_code::RETIRED, b"cannot open a replacement connection");
                        break;
                    }
                    tokio::time::sleep(backoff(&dialler.options, self.node, failures)).await;
                    failures += 1;
                }
            }
        }
        None
    }
}

impl Dialler {
    /// Makes one connection attempt. The error is a human-readable message.
    pub(crate) async fn dial(&self, address: SocketAddr, deadline: Instant) -> Result<Connection, String> {
        let pending_connection = self
            .endpoint
            .connect_with(self.config.clone(), address, &self.server_name)
            .map_err(|error| error.to_string())?;
        match timeout_at(deadline.into(), pending_connection).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => Err(rejection_reason(&error).unwrap_or_else(|| error.to_string())),
            Err(_) => Err("no response".to_owned()),
        }
    }
}

/// Returns an exponential backoff, reduced by a jitter that depends on the node and the attempt.
fn backoff(options: &PeerOptions, node: NodeId, failures: u32) -> Duration {
    let delay = options.backoff_min.saturating_mul(1 << failures.min(16)).min(options.backoff_max);
    // splitmix64
    let mut jitter_hash =
        options.jitter_seed ^ node.0 ^ u64::from(failures).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    jitter_hash = (jitter_hash ^ (jitter_hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    jitter_hash = (jitter_hash ^ (jitter_hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    jitter_hash ^= jitter_hash >> 31;
    delay - delay.mul_f64((jitter_hash % 1000) as f64 / 3000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_with_jitter() {
        let options = PeerOptions::default();
        let delays: Vec<_> = (0..40).map(|failures| backoff(&options, NodeId(5), failures)).collect();
        assert!(delays[0] <= options.backoff_min && delays[0] >= options.backoff_min * 2 / 3);
        assert!(delays[1] > options.backoff_min * 2 / 3 * 2 - Duration::from_millis(1));
        assert!(delays[39] <= options.backoff_max && delays[39] >= options.backoff_max * 2 / 3);
        assert_ne!(backoff(&options, NodeId(6), 9), delays[9]);
        assert_eq!(backoff(&options, NodeId(5), 9), delays[9]);
    }

    #[tokio::test]
    async fn waiting_caller_does_not_redial() {
        let peer = Arc::new(RemotePeer::new(NodeId(5), &PeerOptions::default()));
        let short_deadline = Instant::now() + Duration::from_millis(200);
        let connect = |port: u16| peer.link(([127, 0, 0, 1], port).into(), short_deadline, |_| Ok(()));
        // The second caller may have a newer address, so it dials. After that, all callers wait for that
        // dial.
        let results = futures::future::join_all([connect(1), connect(2), connect(2)]).await;
        assert!(results.iter().all(|result| matches!(result, Err(TransportError::Deadline { .. }))));
        assert_eq!(peer.dials.load(Ordering::Relaxed), 2);
    }
}
