//! Accepts incoming connections and streams, and enforces who may connect and what they may open.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream, VarInt};
use shardloom_sharding::ids::NodeId;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::class::TrafficClass;
use crate::connection::{PeerConnection, close_code};
use crate::error::PeerTarget;
use crate::frame::{FrameError, StreamType};
use crate::link::{LinkOrigin, PeerLink};
use crate::member::peer_chain;
use crate::name::certificate_ids;
use crate::reader::{FrameReadError, read_stream_header};
use crate::server_state::HANDSHAKES_MAX;
use crate::server_state::ServerState;
use crate::stream_server::{IncomingPeer, serve_dedicated, serve_shared};
use crate::tunnel::Tunnel;

/// Once this many handshakes are in progress, a new client must validate its address first, so that packets
/// with spoofed senders cost only a reply.
const UNVALIDATED_HANDSHAKES_MAX: usize = 64;
/// The timeout for a handshake or a stream header.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(8);
/// The number of streams that a joining node may have open.
const JOIN_STREAMS_MAX: u32 = 2;
/// The number of bytes that a joining node may have in flight.
const JOIN_WINDOW_BYTES: u32 = 128 * 1024;

/// The reason given for closing a connection whose certificate is no longer trusted.
const RETIRED_CA_REASON: &str = "the certificate's CA has been replaced";

/// Accepts peers until the endpoint is closed.
pub(crate) async fn run_accept_loop(endpoint: Endpoint, server: Arc<ServerState>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            incoming = endpoint.accept() => match incoming {
                Some(incoming) => admit(&server, incoming, &mut connections),
                None => break,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

fn admit(server: &Arc<ServerState>, incoming: Incoming, connections: &mut JoinSet<()>) {
    let in_progress = HANDSHAKES_MAX - server.handshakes.available_permits();
    if in_progress >= UNVALIDATED_HANDSHAKES_MAX
        && !incoming.remote_address_validated()
        && incoming.may_retry()
    {
        // Fails only if the address is already validated.
        let _ = incoming.retry();
        return;
    }
    match Arc::clone(&server.handshakes).try_acquire_owned() {
        Ok(permit) => {
            let server = Arc::clone(server);
            connections.spawn(async move {
                let address = incoming.remote_address();
                let fingerprint = server.fingerprint();
                let Ok(pending_connection) = incoming.accept() else { return };
                match timeout(HANDSHAKE_TIMEOUT, pending_connection).await {
                    Ok(Ok(connection)) => {
                        drop(permit);
                        serve(&server, connection, fingerprint).await;
                    }
                    Ok(Err(error)) => server.log_rejection(address, &error.to_string()),
                    Err(_) => server.log_rejection(address, "handshake timed out"),
                }
            });
        }
        Err(_) => incoming.refuse(),
    }
}

/// Returns the node named by the peer's certificate, which the handshake has verified.
pub(crate) fn peer_node_id(connection: &Connection) -> Option<NodeId> {
    certificate_ids(peer_chain(connection)?.first()?).map(|(_, node)| node)
}

/// Serves a connection until it closes.
async fn serve(server: &Arc<ServerState>, connection: Connection, fingerprint: Option<[u8; 32]>) {
    let address = connection.remote_address();
    let caller = IncomingPeer::new(peer_node_id(&connection), address, fingerprint, &server.options);
    match caller.from {
        Some(_) => {
            let Ok(_permit) = server.peers.try_acquire() else {
                return connection.close(close_code::OVERLOADED, b"too many connections");
            };
            serve_streams(server, &connection, caller, pending()).await;
        }
        None => {
            let Ok(_permit) = server.unjoined_nodes.try_acquire() else {
                return connection.close(close_code::OVERLOADED, b"too many nodes are joining");
            };
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(JOIN_STREAMS_MAX));
            connection.set_receive_window(VarInt::from_u32(JOIN_WINDOW_BYTES));
            let lifetime = server.options.unjoined_lifetime_max;
            if timeout(lifetime, serve_streams(server, &connection, caller, pending())).await.is_err() {
                server.log_rejection(address, "join timed out");
                connection.close(close_code::OVERLOADED, b"join timed out");
            }
        }
    }
}

/// Serves the peer's streams until the connection closes, or until `returned` has completed and no stream is
/// left.
pub(crate) async fn serve_streams(
    server: &Arc<ServerState>,
    connection: &Connection,
    caller: IncomingPeer,
    returned: impl Future<Output = ()>,
) {
    let caller = Arc::new(caller);
    let mut returned = pin!(returned);
    let mut is_returned = false;
    let mut streams = JoinSet::new();
    let mut trust_revoked = pin!(server.wait_until_untrusted(connection));
    let mut is_trusted = true;
    let reason = loop {
        if is_returned && streams.is_empty() {
            return;
        }
        tokio::select! {
            () = &mut returned, if !is_returned => is_returned = true,
            () = &mut trust_revoked, if is_trusted => {
                is_trusted = false;
                server.log_rejection(caller.address, RETIRED_CA_REASON);
                connection.close(close_code::RETIRED, RETIRED_CA_REASON.as_bytes());
            }
            opened = connection.accept_bi() => match opened {
                Ok((send, receive)) => {
                    let (server, caller) = (Arc::clone(server), Arc::clone(&caller));
                    streams.spawn(serve_stream(server, caller, connection.clone(), send, receive));
                }
                Err(error) => break error,
            },
            Some(_) = streams.join_next() => {}
        }
    };
    tracing::debug!(
        from = ?caller.from, address = %caller.address, %reason,
        "incoming peer connection closed"
    );
    // Running handlers continue until they finish or reach their deadlines.
    while streams.join_next().await.is_some() {}
}

async fn serve_stream(
    server: Arc<ServerState>,
    caller: Arc<IncomingPeer>,
    connection: Connection,
    send: SendStream,
    mut receive: RecvStream,
) {
    let serve_result = match timeout(HANDSHAKE_TIMEOUT, read_stream_header(&mut receive)).await {
        Ok(Ok((class, _))) if caller.from.is_none() && class != TrafficClass::Join => {
            let reason = "a node without a certificate may only join";
            server.log_rejection(caller.address, reason);
            return connection.close(close_code::NOT_ALLOWED, reason.as_bytes());
        }
        Ok(Ok((class, StreamType::Shared))) => {
            let (threads, caller) = (server.threads.clone(), Arc::clone(&caller));
            threads
                .run_for(class, async move { serve_shared(&server, &caller, class, send, receive).await })
                .await
        }
        Ok(Ok((_, StreamType::Tunnel))) => return serve_tunnel(&server, &caller, send, receive).await,
        Ok(Ok((_, StreamType::Offer))) => return borrow(&server, &caller, connection, send).await,
        Ok(Ok((class, StreamType::Dedicated))) => {
            serve_dedicated(&server, &caller, class, send, receive).await
        }
        Ok(Err(FrameReadError::Frame(error))) => Err(error),
        Ok(Err(_)) | Err(_) => return,
    };
    if let Err(error) = serve_result {
        close_on_violation(&connection, &caller, &error);
    }
}

/// Borrows an offered connection until it ends, or declines it.
async fn borrow(server: &ServerState, caller: &IncomingPeer, connection: Connection, offer: SendStream) {
    // A connection with an earlier certificate would not be renewed.
    let fingerprint = caller.local_fingerprint.filter(|presented| Some(*presented) == server.fingerprint());
    let (Some(node), Some(fingerprint)) = (caller.from, fingerprint) else { return };
    let address = SocketAddr::new(caller.address.ip().to_canonical(), caller.address.port());
    let link = PeerLink::new(
        PeerConnection { connection, peer: PeerTarget::Node(node) },
        LinkOrigin::Borrowed { _offer: offer },
        fingerprint,
        Arc::clone(&server.options),
        server.threads.clone(),
    );
    server.remote_peers.get_or_add(node, &server.options).run_borrowed(&server.options, address, link).await;
}

/// Serves a tunnel. If no permit is available, closes it without reading anything.
async fn serve_tunnel(server: &ServerState, caller: &IncomingPeer, send: SendStream, receive: RecvStream) {
    if let (Some(from), Ok(permit)) = (caller.from, Arc::clone(&server.tunnels).try_acquire_owned()) {
        server.handler.tunnel(from, Tunnel::new(receive, send, permit, None)).await;
    }
}

/// Closes the connection after a protocol violation. Other connections are unaffected.
fn close_on_violation(connection: &Connection, caller: &IncomingPeer, error: &FrameError) {
    tracing::warn!(
        from = ?caller.from, address = %caller.address, reason = %error,
        "closing peer connection after a protocol violation"
    );
    connection.close(close_code::PROTOCOL, error.to_string().as_bytes());
}
