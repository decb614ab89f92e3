//! The limits of the node's HTTP connections.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use rustix::process::{Resource, getrlimit};
use shardloom::config::limits::{Limits, Timings};
use shardloom_cluster::shards::state::open_tables_max;
use tokio::sync::Semaphore;

use super::connection::idle::ConnectionTimeouts;
use super::connection::{self, TlsMode};

/// One connection may leave unread at most the in-flight byte limit divided by this.
const UNREAD_DIVISOR: u64 = 8;
/// Range of the HTTP/2 connection window. The protocol allows no larger window, and a smaller one would be
/// less than a single stream's.
const UNREAD_BYTES_MAX: u32 = i32::MAX as u32;
const UNREAD_BYTES_MIN: u32 = 512 << 10;
/// Maximum idle time of a keep-alive connection during shutdown. Load balancers reuse their most recently
/// used connections first.
const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Descriptors that are reserved for the node, which must exit if it cannot open its own files. They cover
/// the log and databases, peer connections and compilations. Open tables and the outgoing requests of guests
/// add to them.
const RESERVED_DESCRIPTORS: u64 = 256;

/// Returns the limits for client connections. `open` counts the connections.
pub(crate) fn connection_limits(
    limits: &Limits,
    timings: &Timings,
    open: Gauge,
    tls_mode: TlsMode,
) -> connection::ConnectionLimits {
    let head_bytes = limits.header_bytes_max.saturating_add(limits.key_bytes_max.saturating_mul(3));
    let connections = limits.connections_max.min(descriptors_for_clients(limits));
    if connections < limits.connections_max {
        let configured_max = limits.connections_max;
        tracing::warn!(
            "client connections are limited to {connections}, not {configured_max}: raise the open file limit \
             (ulimit -n, LimitNOFILE)"
        );
    }
    let spare_descriptors = descriptors_for_clients(limits) - connections;
    let open_max = usize::try_from(connections).unwrap_or(Semaphore::MAX_PERMITS);
    let ms = Duration::from_millis;
    connection::ConnectionLimits {
        connections: open_max,
        subscriber_permits: Arc::new(Semaphore::new(
            usize::try_from(limits.followers_max.min(spare_descriptors)).unwrap_or_default(),
        )),
        head_bytes: usize::try_from(head_bytes).unwrap_or(usize::MAX),
        timeouts: ConnectionTimeouts {
            head: ms(timings.header_read_ms),
            idle: ms(timings.keep_alive_ms),
            shutdown_idle: SHUTDOWN_IDLE_TIMEOUT.min(ms(timings.drain_ms)),
            write: ms(timings.body_idle_ms),
            open,
            open_max,
            pauses: Arc::default(),
        },
        unread_bytes: u32::try_from(limits.calls_in_flight_bytes_max / UNREAD_DIVISOR)
            .unwrap_or(UNREAD_BYTES_MAX)
            .clamp(UNREAD_BYTES_MIN, UNREAD_BYTES_MAX),
        tls_mode,
    }
}

/// Returns the number of file descriptors available for client connections.
fn descriptors_for_clients(limits: &Limits) -> u64 {
    let others = limits.outgoing_requests() + open_tables_max(limits.state_cache_bytes);
    subtract_reserved(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), others)
}

fn subtract_reserved(limit: u64, others: u64) -> u64 {
    (limit - (RESERVED_DESCRIPTORS + others).min(limit / 2)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserves_descriptors_for_node() {
        assert_eq!(
            [0, 1, 256, 1024, u64::MAX].map(|limit| subtract_reserved(limit, 256)),
            [1, 1, 128, 512, u64::MAX - 512]
        );
    }
}
