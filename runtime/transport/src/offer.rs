//! Lets two nodes use one connection, so that requests, replies, appends and acknowledgements share packets.
//!
//! Either node dials when it has no connection. The node with the lower ID *offers* its connection, by
//! opening a stream. The other node borrows it and retires its own, and ends that stream when it no longer
//! uses the connection. It declines a connection from an address that it would not have dialled, so an offer
//! never changes which process gets a message.

use std::sync::{Arc, Weak};

use futures::FutureExt;
use quinn::{Connection, VarInt};
use shardloom_sharding::ids::NodeId;
use tokio::sync::watch;

use crate::class::TrafficClass;
use crate::connection::CloseGuard;
use crate::frame::{StreamType, encode_stream_header};
use crate::incoming::serve_streams;
use crate::peer::OfferFn;
use crate::quic::STREAMS_MAX;
use crate::server_state::ServerState;
use crate::stream_server::IncomingPeer;

/// Returns the function that offers each connection that this node dials to `peer`.
pub(crate) fn offer_to(peer: NodeId, server: watch::Receiver<Weak<ServerState>>) -> OfferFn {
    Arc::new(move |connection, guard| offer(server.clone(), peer, connection, guard).map(drop).boxed())
}

/// Offers a dialled connection as soon as this node serves, and serves the streams that `peer` opens on it.
async fn offer(
    mut server: watch::Receiver<Weak<ServerState>>,
    peer: NodeId,
    connection: Connection,
    guard: Weak<CloseGuard>,
) -> Option<()> {
    let server = tokio::select! {
        server = server.wait_for(|server| server.strong_count() > 0) => server.ok()?.upgrade()?,
        _ = connection.closed() => return None,
    };
    let guard = guard.upgrade()?;
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(STREAMS_MAX));
    let (mut send, mut receive) = connection.open_bi().await.ok()?;
    send.write_all(&encode_stream_header(TrafficClass::Control, StreamType::Offer)).await.ok()?;
    let returned = async move {
        let _ = receive.read_to_end(0).await;
        drop(guard);
    };
    let caller = IncomingPeer::new(Some(peer), connection.remote_address(), None, &server.options);
    serve_streams(&server, &connection, caller, returned).await;
    Some(())
}
