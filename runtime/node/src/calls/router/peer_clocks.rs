//! Lower bounds on the peers' monotonic clocks, used to convert deadlines (rule 44).
//!
//! Replies to calls carry a reading, and a background task polls idle peers. So a call rarely has to request
//! one itself.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom_cluster::clock;
use shardloom_control::FormatLevel;
use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_sharding::protocol::timing::{Time, subtract_drift_margin};
use shardloom_sharding::requests::attempts::{ClockReading, PeerClock};

/// The format level from which forwarded calls carry a start limit.
pub const LIMITS_SINCE: FormatLevel = FormatLevel(10);
/// The age at which a reply's reading is stored. Storing every one would cost each call a lock.
pub(super) const UPDATE_AGE: Duration = Duration::from_millis(100);
/// A call requests a new reading if the drift allowance of the old one exceeds this fraction of its time.
const DRIFT_SHARE_DIVISOR: u32 = 4;

/// The latest readings, by peer.
#[derive(Debug, Default)]
pub(super) struct PeerClocks(BTreeMap<NodeId, Entry>);

#[derive(Debug)]
struct Entry {
    clock: PeerClock,
    /// A reading was requested after this epoch began, so it is from the process that serves that epoch.
    epoch: Epoch,
}

impl PeerClocks {
    pub(super) fn get(&self, node: NodeId) -> Option<PeerClock> {
        self.0.get(&node).map(|entry| entry.clock)
    }

    /// Forgets the peers for which `keep` returns false.
    pub(super) fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| keep(node));
    }

    /// Returns the peer's clock, if it was read in `epoch` or later and is precise enough for `time_left`.
    pub(super) fn usable(&self, node: NodeId, epoch: Epoch, time_left: Duration) -> Option<PeerClock> {
        let entry = self.0.get(&node).filter(|entry| entry.epoch >= epoch)?;
        let age = entry.clock.age(clock::now());
        (age - subtract_drift_margin(age) <= time_left / DRIFT_SHARE_DIVISOR).then_some(entry.clock)
    }

    /// Stores a reading that was requested in `epoch` or later, and arrived at `now`.
    pub(super) fn update(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        reading: ClockReading,
        now: Time,
    ) -> PeerClock {
        let entry = self.0.entry(node).or_insert(Entry { clock: PeerClock::new(reading, now), epoch });
        entry.clock.update(reading, now);
        entry.epoch = entry.epoch.max(epoch);
        entry.clock
    }
}
