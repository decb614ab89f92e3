//! The transport's limits on every queue, frame and wait, each with its unit and reason.

use std::time::Duration;

use crate::class::TrafficClass;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// The limits of one traffic class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClassLimits {
    /// The maximum size of a request or reply body. The sender rejects a larger one. If one arrives anyway,
    /// the connection is closed.
    pub body_bytes_max: usize,
    /// The limit on in-flight requests to one peer, and from one peer.
    pub in_flight_max: usize,
    /// The limit on in-flight requests from all peers, which limits the resources held by this class's
    /// handlers.
    pub total_in_flight_max: usize,
    /// The longest that a handler may run, whatever the caller's deadline.
    pub handling_max: Duration,
}

/// The options of the peer transport. [`PeerOptions::default`] suits a cluster in one region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerOptions {
    /// The limits of each class, in the order of [`TrafficClass::ALL`].
    pub classes: [ClassLimits; 5],
    /// How long a request waits for an in-flight permit before it is rejected as overloaded.
    pub in_flight_wait_max: Duration,
    /// Larger bodies use a dedicated stream, so that small ones do not queue behind them.
    pub shared_body_bytes_max: usize,
    /// The limit on bytes of one-way messages queued for one peer and class. Senders wait when it is reached.
    pub queued_bytes_max: usize,
    /// The limit on the total size of incoming bodies on dedicated streams. It caps memory use whatever peers
    /// send.
    pub incoming_bytes_max: usize,
    /// The timeout for dialling, including the handshake.
    pub connect_max: Duration,
    /// The backoff after the first failed dial. It doubles with each further failure.
    pub backoff_min: Duration,
    /// The maximum backoff between dials.
    pub backoff_max: Duration,
    /// The seed for the backoff jitter, so that simulations are reproducible.
    pub jitter_seed: u64,
    /// A connection without any packet for this long is closed: the peer is down, or unreachable.
    pub idle_max: Duration,
    /// The keep-alive interval of an idle connection. Well below `idle_max`, so that some keep-alives may be
    /// lost.
    pub keep_alive: Duration,
    /// The assumed round-trip time to an unknown peer, which determines how soon a lost first packet is
    /// resent.
    pub initial_rtt: Duration,
    /// The limit on concurrent connections without a certificate. Further ones are rejected.
    pub unjoined_nodes_max: usize,
    /// How long a connection without a certificate may last.
    pub unjoined_lifetime_max: Duration,
    /// The limit on concurrent connections with a certificate. More than a large cluster ever needs.
    pub peers_max: usize,
}

impl PeerOptions {
    pub fn limits(&self, class: TrafficClass) -> &ClassLimits {
        &self.classes[class.index()]
    }

    pub fn limits_mut(&mut self, class: TrafficClass) -> &mut ClassLimits {
        &mut self.classes[class.index()]
    }
}

impl Default for PeerOptions {
    fn default() -> PeerOptions {
        let limits = |body_bytes_max, in_flight_max, total_in_flight_max, handling_s| ClassLimits {
            body_bytes_max,
            in_flight_max,
            total_in_flight_max,
            handling_max: Duration::from_secs(handling_s),
        };
        PeerOptions {
            classes: [
                // Control: a chunk of a snapshot of a map with 10,000 shards.
                limits(16 * MIB, 256, 4096, 60),
                // Appends: a batch of writes.
                limits(16 * MIB, 1024, 8192, 60),
                // Requests: the largest body of a call, 8 MiB, and its headers. A call's timeout is an
                // hour at most.
                limits(9 * MIB, 2048, 8192, 3600),
                // Bulk: a component, a snapshot, or a call with a large body. Their total size is also
                // limited.
                limits(1024 * MIB, 64, 256, 3600),
                // Join: an address and a signing request.
                limits(64 * KIB, 4, 16, 30),
            ],
            in_flight_wait_max: Duration::from_millis(100),
            shared_body_bytes_max: 64 * KIB,
            queued_bytes_max: 32 * MIB,
            incoming_bytes_max: 1024 * MIB,
            connect_max: Duration::from_secs(8),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
            jitter_seed: 0,
            idle_max: Duration::from_secs(4),
            keep_alive: Duration::from_secs(1),
            initial_rtt: Duration::from_millis(50),
            unjoined_nodes_max: 32,
            unjoined_lifetime_max: Duration::from_secs(60),
            peers_max: 4096,
        }
    }
}
