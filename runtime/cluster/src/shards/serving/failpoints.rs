//! Failpoints that prolong transient states, for tests of the server on a real cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Time;

use super::ServingTable;

/// The events that a test withholds from the server.
#[derive(Debug, Default)]
pub(super) struct ServingFailpoints {
    changes: AtomicBool,
    /// The expiry time of the withheld lease.
    lease: Mutex<Option<Time>>,
}

impl ServingFailpoints {
    pub(super) fn withholds_changes(&self) -> bool {
        self.changes.load(Ordering::SeqCst)
    }

    /// Applies a new lease, unless leases are withheld.
    pub(super) fn update_lease(&self, deadline: Time, apply: impl FnOnce(Time)) {
        match &mut *self.lease.lock() {
            Some(withheld) => *withheld = deadline,
            None => apply(deadline),
        }
    }
}

impl ServingTable {
    /// For tests: holds a shard as for a handover, or releases it. The hold also ends when this node stops
    /// serving the shard.
    pub fn withhold_shard(&self, shard: ShardId, withheld: bool) {
        self.hold(shard, withheld);
        self.notify_changed();
    }

    /// For tests: makes the lease appear expired on this node while the leader keeps renewing it, or restores
    /// it.
    pub fn withhold_lease(&self, withheld: bool) {
        let mut withheld_lease = self.failpoints.lease.lock();
        let deadline = withheld_lease.take().unwrap_or_else(|| self.lease_until());
        *withheld_lease = withheld.then_some(deadline);
        // Time 0 would mean that the node has never had a lease.
        self.lease_until.store(if withheld { 1 } else { deadline.0 }, Ordering::SeqCst);
        drop(withheld_lease);
        self.notify_lease_change();
    }

    /// For tests: suppresses change notifications so that the server uses a stale view, or resumes them and
    /// signals the missed changes.
    pub fn withhold_changes(&self, withheld: bool) {
        self.failpoints.changes.store(withheld, Ordering::SeqCst);
        self.notify_changed();
    }
}
