//! Detects whether other nodes expect a member at an address. A dialling node names the node and cluster that
//! it wants to reach.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::HandshakeData;
use quinn::{Endpoint, EndpointConfig, Runtime as _, TokioRuntime};
use shardloom_sharding::ids::{ClusterId, NodeId};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::ca::{ClusterCa, IdentityError};
use crate::connection::rejection_reason;
use crate::credentials::Credentials;
use crate::error::{PeerTarget, TransportError, UNSUPPORTED_RELEASE};
use crate::identity::{NodeIdentity, NodeKey};
use crate::name::parse_node_name;
use crate::options::PeerOptions;
use crate::quic::server_config;
use crate::socket::InstrumentedSocket;
use crate::tls::member_server;

/// How long to keep notifying nodes that have dialled that the endpoint is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Listens on `address` for up to `wait`, and rejects all connections. Returns the first node that a peer
/// tries to reach there. Joining nodes name no node, and retry later.
///
/// # Cancel safety
/// Dropping the future closes the port.
pub async fn detect_expected_member(
    address: SocketAddr,
    wait: Duration,
) -> Result<Option<(ClusterId, NodeId)>, TransportError> {
    let deadline = Instant::now() + wait;
    let identity = placeholder_identity().map_err(|error| TransportError::Identity(error.to_string()))?;
    let crypto = member_server(&Credentials::new(identity), None);
    let crypto = crypto.map_err(|error| TransportError::Identity(error.to_string()))?;
    let bind_error = |error: io::Error| TransportError::Bind { address, reason: error.to_string() };
    let runtime = Arc::new(TokioRuntime);
    let inner =
        UdpSocket::bind(address).and_then(|socket| runtime.wrap_udp_socket(socket)).map_err(bind_error)?;
    let (open, port_freed) = oneshot::channel();
    let socket = Arc::new(InstrumentedSocket {
        inner,
        #[cfg(feature = "failpoints")]
        partitions: Arc::default(),
        counters: Arc::default(),
        _close_signal: open,
    });
    let server = Some(server_config(crypto, &PeerOptions::default()));
    let endpoint = Endpoint::new_with_abstract_socket(EndpointConfig::default(), server, socket, runtime);
    let endpoint = endpoint.map_err(bind_error)?;
    let mut expected = None;
    while expected.is_none()
        && let Ok(Some(incoming)) = timeout_at(deadline, endpoint.accept()).await
    {
        let peer = incoming.remote_address();
        let mut pending_connection = match incoming.accept() {
            Ok(pending_connection) => pending_connection,
            Err(error) => match rejection_reason(&error).filter(|reason| reason == UNSUPPORTED_RELEASE) {
                // The handshake ends before it reveals which node the peer expects.
                Some(reason) => {
                    return Err(TransportError::Connect { node: PeerTarget::Any, address: peer, reason });
                }
                None => continue,
            },
        };
        let Ok(Ok(handshake)) = timeout_at(deadline, pending_connection.handshake_data()).await else {
            continue;
        };
        let name = handshake.downcast::<HandshakeData>().ok().and_then(|handshake| handshake.server_name);
        expected = name.and_then(|name| parse_node_name(&name));
    }
    endpoint.close(0_u32.into(), b"node has not started yet");
    let close_future = async {
        endpoint.wait_idle().await;
        drop(endpoint);
        // Resolves with an error once the socket is closed.
        let _ = port_freed.await;
    };
    // The caller rebinds the port, and reports an error if it is still in use.
    let _ = timeout(CLOSE_TIMEOUT, close_future).await;
    Ok(expected)
}

/// Creates a throwaway identity. TLS needs one before it reveals which node the peer wants to reach.
fn placeholder_identity() -> Result<NodeIdentity, IdentityError> {
    let key = NodeKey::create()?;
    let certificates = ClusterCa::create(ClusterId(0))?.sign(NodeId(0), &key.signing_request()?)?;
    NodeIdentity::new(&key, certificates)
}
