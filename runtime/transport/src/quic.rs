//! QUIC configuration for the endpoint and for both ends of a connection.

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, AsyncTimer, AsyncUdpSocket, ClientConfig, EndpointConfig, IdleTimeout, Runtime,
    ServerConfig, TokioRuntime, TransportConfig, VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;

use crate::options::PeerOptions;
use crate::threads::NodeThreads;
use crate::tunnel::TUNNELS_MAX;
use crate::udp::MigratingUdpSocket;

/// The number of streams that a peer may have open to this node: shared streams, large bodies and tunnels.
pub(crate) const STREAMS_MAX: u32 = 128 + TUNNELS_MAX as u32;
/// The number of packets that a peer may receive before it must acknowledge them. Replies usually carry the
/// acknowledgement, and a separate one costs as much as any other packet.
const UNACKNOWLEDGED_MAX: u32 = 16;
/// The longest that a peer may delay an acknowledgement. After a loss, the congestion window can hold fewer
/// packets than it waits for, and the sender then stalls for this long.
const ACK_DELAY_MAX: Duration = Duration::from_millis(2);

/// Returns the endpoint configuration. Connection IDs and stateless reset tokens are derived from a secret
/// that survives restarts, so the peers of a restarted node learn immediately that they must reconnect.
pub(crate) fn endpoint_config(secret: [u8; 32]) -> EndpointConfig {
    let mut config = EndpointConfig::new(Arc::new(ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &secret)));
    let [a, b, c, d, e, f, g, h, ..] = secret;
    let ids = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)));
    config
}

/// Returns the configuration for outgoing connections. The dialling side sends the keep-alives.
pub(crate) fn client_config(crypto: QuicClientConfig, options: &PeerOptions) -> ClientConfig {
    let mut config = ClientConfig::new(Arc::new(crypto));
    let mut transport = transport_config(options);
    // The peer may open streams only after an offer.
    transport.max_concurrent_bidi_streams(VarInt::from_u32(0));
    transport.keep_alive_interval(Some(options.keep_alive));
    config.transport_config(Arc::new(transport));
    config
}

/// Returns the configuration for incoming connections.
pub(crate) fn server_config(crypto: QuicServerConfig, options: &PeerOptions) -> ServerConfig {
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::new(transport_config(options)));
    config
}

fn transport_config(options: &PeerOptions) -> TransportConfig {
    let mut config = TransportConfig::default();
    let idle_ms = u32::try_from(options.idle_max.as_millis()).unwrap_or(u32::MAX);
    config.max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(idle_ms))));
    config.initial_rtt(options.initial_rtt);
    config.max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_MAX));
    config.max_concurrent_uni_streams(VarInt::from_u32(0));
    config.datagram_receive_buffer_size(None);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_MAX));
    acks.max_ack_delay(Some(ACK_DELAY_MAX));
    config.ack_frequency_config(Some(acks));
    config
}

/// Runs QUIC's tasks as shared tasks.
impl Runtime for NodeThreads {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _entered = self.cluster().enter();
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // The task ends with its connection or endpoint.
        drop(self.cluster().spawn(self.share(task)));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Arc::new(MigratingUdpSocket::new(socket)?))
    }
}

#[cfg(test)]
mod tests;
