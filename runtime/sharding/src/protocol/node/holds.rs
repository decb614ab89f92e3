//! Tracks the shards that start no new calls because the leader is about to move them (rule 22). Holds avoid
//! retries. Safety does not depend on them.

use std::collections::BTreeMap;

use crate::ids::{Epoch, ShardId};

use super::super::messages::ShardEpoch;
use super::super::timing::{Time, Timing};

#[derive(Clone, Copy, Debug)]
struct Hold {
    epoch: Epoch,
    started_at: Time,
    /// The leader has been notified that no call is running, or that the wait has timed out.
    is_reported: bool,
}

/// The holds of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct Holds {
    holds: BTreeMap<ShardId, Hold>,
}

impl Holds {
    /// Starts holding a shard that is served in the given epoch. Returns true if it was not already held.
    pub(super) fn hold(&mut self, shard: ShardEpoch, now: Time) -> bool {
        self.holds
            .insert(shard.shard, Hold { epoch: shard.epoch, started_at: now, is_reported: false })
            .is_none()
    }

    /// Removes the hold of a shard that is no longer served.
    pub(super) fn end(&mut self, shard: ShardId) {
        self.holds.remove(&shard);
    }

    /// Records that these shards have no running calls. Returns the ones to report to the leader.
    pub(super) fn handle_drained(&mut self, shards: &[ShardId]) -> Vec<ShardEpoch> {
        let mut held_shards = Vec::new();
        for shard in shards {
            if let Some(hold) = self.holds.get_mut(shard).filter(|hold| !hold.is_reported) {
                hold.is_reported = true;
                held_shards.push(ShardEpoch { shard: *shard, epoch: hold.epoch });
            }
        }
        held_shards
    }

    /// Returns the shards whose wait has timed out, and the shards that resume because no proposal followed.
    pub(super) fn tick(&mut self, now: Time, timing: &Timing) -> (Vec<ShardEpoch>, Vec<ShardId>) {
        let mut held_shards = Vec::new();
        for (shard, hold) in self.holds.iter_mut().filter(|(_, hold)| !hold.is_reported) {
            if now.since(hold.started_at) >= timing.hold {
                hold.is_reported = true;
                held_shards.push(ShardEpoch { shard: *shard, epoch: hold.epoch });
            }
        }
        let expired_holds =
            self.holds.extract_if(.., |_, hold| now.since(hold.started_at) >= timing.hold_max);
        (held_shards, expired_holds.map(|(shard, _)| shard).collect())
    }
}
