//! Detects skew between the nodes' wall clocks. Timers, certificate validity
//! and displayed timestamps depend on those clocks.

use std::time::Duration;

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use shardloom_api::calendar::{format_span, now_unix_ms};
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::cluster::ClusterClient;
use crate::view::View;

/// The timeout for reading a node's clock. After it, `status` omits that node.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// The tolerated skew. Clocks that are synchronized by NTP differ by milliseconds.
const SKEW_MAX: Duration = Duration::from_secs(1);

/// How long readings are cached. A client that waits for the cluster polls its status several times a second,
/// and a build that does not know the request logs each one.
const CACHE_TTL: Duration = Duration::from_secs(30);

/// A cache of the other nodes' clock offsets.
#[derive(Debug, Default)]
pub struct ClockSkewMonitor(Mutex<Option<ClockOffsets>>);

#[derive(Clone, Debug)]
struct ClockOffsets {
    measured_at: Instant,
    /// How many milliseconds each node's clock is ahead of this node's.
    ahead: Vec<(NodeId, i64)>,
}

impl ClockSkewMonitor {
    fn lock_cache(&self) -> MutexGuard<'_, Option<ClockOffsets>> {
        self.0.lock()
    }

    /// Describes the nodes whose clocks differ from this node's, or returns `None` if all agree.
    pub async fn skew_warning(&self, cluster: &ClusterClient, view: &View) -> Option<String> {
        let cached_offsets =
            self.lock_cache().clone().filter(|offsets| offsets.measured_at.elapsed() < CACHE_TTL);
        if let Some(offsets) = cached_offsets {
            return format_warning(&offsets.ahead, view);
        }
        format_warning(&self.measure_all(cluster, view).await, view)
    }

    /// Returns how many milliseconds each responding node's clock is ahead of this node's.
    pub async fn measure_all(&self, cluster: &ClusterClient, view: &View) -> Vec<(NodeId, i64)> {
        let other_nodes = view.live_nodes().filter(|node| *node != view.this_node);
        let offsets = join_all(
            other_nodes.map(|node| async move { Some((node, measure_offset(cluster, node).await?)) }),
        )
        .await;
        let node_offsets: Vec<(NodeId, i64)> = offsets.into_iter().flatten().collect();
        *self.lock_cache() = Some(ClockOffsets { measured_at: Instant::now(), ahead: node_offsets.clone() });
        node_offsets
    }
}

/// Returns how many milliseconds a node's clock is ahead of this node's. Any reading within the round trip
/// counts as no offset.
async fn measure_offset(cluster: &ClusterClient, node: NodeId) -> Option<i64> {
    let before = now_unix_ms();
    let reply = cluster.rpc(node, TrafficClass::Control, rpc::WallClock, Instant::now() + READ_TIMEOUT).await;
    let after = now_unix_ms();
    let reply = reply.inspect_err(|error| tracing::debug!(%node, %error, "failed to read a peer's clock"));
    Some(offset_ms(reply.ok()?, before, after))
}

fn offset_ms(peer_time_ms: u64, before: u64, after: u64) -> i64 {
    peer_time_ms as i64 - peer_time_ms.clamp(before.min(after), after) as i64
}

fn format_warning(offsets: &[(NodeId, i64)], view: &View) -> Option<String> {
    let skewed_nodes =
        offsets.iter().filter(|(_, skew_ms)| skew_ms.unsigned_abs() > SKEW_MAX.as_millis() as u64);
    let descriptions = skewed_nodes.map(|(node, skew_ms)| {
        let direction = if *skew_ms > 0 { "ahead of" } else { "behind" };
        let name = view.members.get(node).map_or("", |member| &member.name);
        format!(
            "the clock of node {node} ({name}) is {} {direction}",
            format_span(skew_ms.unsigned_abs() / 1000)
        )
    });
    let descriptions: Vec<String> = descriptions.collect();
    let name = view.members.get(&view.this_node).map_or("", |member| &member.name);
    (!descriptions.is_empty()).then(|| {
        format!(
            "{} that of node {} ({name}): correct the wrong clock (check NTP with `timedatectl`). \
             Certificate validation and the timestamps of events and logs depend on these clocks",
            descriptions.join(", "),
            view.this_node
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_is_not_skew() {
        assert_eq!(
            [900, 1_000, 1_200, 1_300, 1_350].map(|theirs| offset_ms(theirs, 1_000, 1_300)),
            [-100, 0, 0, 0, 50]
        );
        assert_eq!(offset_ms(900, 1_000, 950), -50, "this node's clock was set back meanwhile");
    }
}
