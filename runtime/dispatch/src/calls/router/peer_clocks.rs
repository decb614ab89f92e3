//! Lower bounds on the peers' monotonic clocks, used to convert deadlines (rule 44).

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom_cluster::clock;
use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_sharding::protocol::timing::{Time, subtract_drift_margin};
use shardloom_sharding::requests::attempts::{ClockReading, PeerClock};

/// The age at which a reply's reading is stored. Storing every one would cost each call a lock.
pub(super) const UPDATE_AGE: Duration = Duration::from_millis(100);
/// A call requests a new reading if the drift allowance of the old one exceeds this fraction of its time.
const DRIFT_SHARE_DIVISOR: u32 = 4;

/// The latest readings, by peer.
#[derive(Debug, Default)]
pub(super) struct PeerClocks(BTreeMap<NodeId, ClockEntry>);

#[derive(Debug)]
struct ClockEntry {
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
        clock_reading: ClockReading,
        now: Time,
    ) -> PeerClock {
        let entry =
            self.0.entry(node).or_insert(ClockEntry { clock: PeerClock::new(clock_reading, now), epoch });
        entry.clock.update(clock_reading, now);
        entry.epoch = entry.epoch.max(epoch);
        entry.clock
    }
}
