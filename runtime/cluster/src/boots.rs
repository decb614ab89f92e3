//! The leader's record of which boot of each node is alive, and which nodes are shutting down.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::{Boot, NodeId};
use shardloom_sharding::protocol::timing::Time;

use crate::clock;

/// Upper limit on how long a boot counts as alive after a renewal. Leases may be longer, but are renewed
/// every second. A node that restarts at another address waits slightly longer than this for its previous
/// process to disappear, and then treats it as a duplicate.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Tracks each node's last lease renewal and shutdown announcement.
#[derive(Debug)]
pub struct BootTracker {
    lease: Duration,
    nodes: Mutex<BTreeMap<NodeId, BootRecord>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct BootRecord {
    last_renewal: Option<(Boot, Time)>,
    /// The boot that is shutting down, and the time of its first announcement.
    stopping: Option<(Boot, Time)>,
}

impl BootRecord {
    fn stopping_since(self) -> Option<Time> {
        let (stopping_boot, announced_at) = self.stopping?;
        self.last_renewal.is_none_or(|(boot, _)| boot <= stopping_boot).then_some(announced_at)
    }
}

impl BootTracker {
    /// Creates a tracker in which a boot counts as alive for `lease` after its last renewal, capped at a few
    /// renewal intervals.
    pub fn new(lease: Duration) -> BootTracker {
        BootTracker { lease: lease.min(LIVENESS_TIMEOUT), nodes: Mutex::default() }
    }

    fn lock_nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, BootRecord>> {
        self.nodes.lock()
    }

    pub fn record_renewal(&self, node: NodeId, boot: Boot) {
        self.lock_nodes().entry(node).or_default().last_renewal = Some((boot, clock::now()));
    }

    /// Records that this boot is shutting down.
    pub fn record_stopping(&self, node: NodeId, boot: Boot) {
        let mut nodes = self.lock_nodes();
        let stop_record = &mut nodes.entry(node).or_default().stopping;
        if stop_record.is_none_or(|(recorded_boot, _)| recorded_boot < boot) {
            *stop_record = Some((boot, clock::now()));
        }
    }

    /// Returns the node's live boot, if any.
    pub fn live_boot(&self, node: NodeId) -> Option<Boot> {
        let (boot, renewed_at) = self.lock_nodes().get(&node)?.last_renewal?;
        (clock::now().since(renewed_at) < self.lease).then_some(boot)
    }

    /// Returns whether the node is shutting down or has shut down, and has not restarted since.
    pub fn is_stopping(&self, node: NodeId) -> bool {
        self.lock_nodes().get(&node).is_some_and(|record| record.stopping_since().is_some())
    }

    /// Returns the time of the most recent shutdown announcement, ignoring repeats.
    pub fn last_stop_announced(&self) -> Option<Time> {
        self.lock_nodes().values().filter_map(|record| record.stopping_since()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopping_until_next_boot() {
        let (boots, node) = (BootTracker::new(Duration::from_secs(1)), NodeId(1));
        boots.record_renewal(node, Boot(3));
        assert!(!boots.is_stopping(node));
        boots.record_stopping(node, Boot(3));
        let announced_at = boots.last_stop_announced();
        boots.record_stopping(node, Boot(3));
        boots.record_renewal(node, Boot(3));
        assert!(boots.is_stopping(node) && boots.last_stop_announced() == announced_at);
        boots.record_renewal(node, Boot(4));
        boots.record_stopping(node, Boot(3));
        assert!(!boots.is_stopping(node) && boots.last_stop_announced().is_none(), "that was the one before");
    }
}
