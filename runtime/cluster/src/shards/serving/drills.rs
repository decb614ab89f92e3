//! Moments that pass too quickly to be met, made to last: for tests of the server above a real cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Time;

use super::ServingTable;

/// What a test withholds from the server; nothing in a node that no test runs.
#[derive(Debug, Default)]
pub(super) struct Drills {
    changes: AtomicBool,
    /// The end of the lease that the node has and is not to use.
    lease: Mutex<Option<Time>>,
}

impl Drills {
    pub(super) fn withholds_changes(&self) -> bool {
        self.changes.load(Ordering::SeqCst)
    }

    /// Has a lease used, unless it is withheld.
    pub(super) fn lease(&self, until: Time, use_it: impl FnOnce(Time)) {
        match &mut *self.lease.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(withheld) => *withheld = until,
            None => use_it(until),
        }
    }
}

impl ServingTable {
    /// For tests: holds a shard as before a hand-over, or lets it go on. The hold also ends when this node
    /// stops serving the shard.
    pub fn withhold_shard(&self, shard: ShardId, withheld: bool) {
        self.hold(shard, withheld);
        self.bump();
    }

    /// For tests: has the lease be over here while the leader goes on renewing it, or gives it back.
    pub fn withhold_lease(&self, withheld: bool) {
        let mut kept = self.drills.lease.lock().unwrap_or_else(PoisonError::into_inner);
        let until = kept.take().unwrap_or_else(|| self.lease_until());
        *kept = withheld.then_some(until);
        // Time 0 would say that the node has never had one.
        self.lease_until.store(if withheld { 1 } else { until.0 }, Ordering::SeqCst);
        drop(kept);
        self.tell_lease();
    }

    /// For tests: tells the server of no change, so that it goes by an old view, or of all that were missed.
    pub fn withhold_changes(&self, withheld: bool) {
        self.drills.changes.store(withheld, Ordering::SeqCst);
        self.bump();
    }
}
