//! The table of shards that this node currently serves. The protocol shell writes it, and every call reads
//! it.
//!
//! It has one row per shard and one word for the lease, all atomic, so that the request path takes no lock. A
//! call is counted while it holds a [`CallPermit`]. A handover waits for the count to reach zero, but only as
//! a courtesy (rule 22). Safety comes from the check before each reply (rule 18).

#[cfg(feature = "failpoints")]
mod failpoints;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::shard_table::ShardTable;
use tokio::sync::{Notify, watch};

use super::flush_holds::{FlushHold, FlushHolds};
use super::long_calls::LongCalls;
use crate::mutation::Mutation;
use crate::shards::pause_detector::PauseDetector;

/// The reason that a call cannot start on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotServing {
    /// This node does not serve the shard.
    NotOwner,
    /// The shard is held for a handover.
    HandingOver,
    /// The lease has expired.
    NoLease,
}

#[derive(Debug, Default)]
struct ServingRow {
    /// The epoch under which the shard is served, or 0 if it is not served.
    epoch: AtomicU64,
    is_held: AtomicBool,
    calls: AtomicU32,
}

/// The shards that this node serves. Initially empty.
#[derive(Debug, Default)]
pub struct ServingTable {
    rows: ShardTable<ServingRow>,
    lease_until: AtomicU64,
    /// Shortens the lease by time that the clock has missed.
    pause_detector: PauseDetector,
    /// Whether the lease was live at the last notification.
    notified_live: AtomicBool,
    idle: Notify,
    long_calls: LongCalls,
    flush_holds: FlushHolds,
    changed: watch::Sender<u64>,
    #[cfg(feature = "failpoints")]
    failpoints: failpoints::ServingFailpoints,
}

impl ServingTable {
    fn row(&self, shard: ShardId) -> Option<&ServingRow> {
        self.rows.get(shard)
    }

    /// Acquires a permit for a call, which counts as in flight until the permit is dropped. A rejected call
    /// is not counted.
    pub fn enter(self: &Arc<Self>, shard: ShardId) -> Result<CallPermit, NotServing> {
        let row = self.row(shard).ok_or(NotServing::NotOwner)?;
        // Increment before checking, so that no call can start after a handover has seen a count of zero.
        row.calls.fetch_add(1, Ordering::SeqCst);
        let epoch = Epoch(row.epoch.load(Ordering::SeqCst));
        let permit = CallPermit { table: self.clone(), shard, epoch, flush_hold: OnceLock::new() };
        self.check_admission(row, permit.epoch).map(|()| permit)
    }

    /// Returns the epoch under which a call could start, without counting a call.
    pub fn accepting_epoch(&self, shard: ShardId) -> Option<Epoch> {
        let row = self.row(shard)?;
        let epoch = Epoch(row.epoch.load(Ordering::SeqCst));
        self.check_admission(row, epoch).ok().map(|()| epoch)
    }

    fn check_admission(&self, row: &ServingRow, epoch: Epoch) -> Result<(), NotServing> {
        if epoch == Epoch(0) {
            Err(NotServing::NotOwner)
        } else if row.is_held.load(Ordering::SeqCst) {
            Err(NotServing::HandingOver)
        } else if !self.lease_live() && !Mutation::EpochCheck.is_active() {
            Err(NotServing::NoLease)
        } else {
            Ok(())
        }
    }

    /// Returns the epoch under which this node serves the shard, if it does.
    pub fn serving(&self, shard: ShardId) -> Option<Epoch> {
        let epoch = self.row(shard)?.epoch.load(Ordering::SeqCst);
        (epoch != 0).then_some(Epoch(epoch))
    }

    /// Returns whether the lease is live according to both of the machine's clocks.
    pub fn lease_live(&self) -> bool {
        let (now, pause) = self.pause_detector.read();
        now + pause < self.lease_until()
    }

    /// Returns the detector for machine pauses that the lease does not account for yet. It must be polled on
    /// every tick.
    pub(crate) fn pause_detector(&self) -> &PauseDetector {
        &self.pause_detector
    }

    /// Returns the calls that planned changes wait for.
    pub fn long_calls(&self) -> &LongCalls {
        &self.long_calls
    }

    /// Returns the objects' timeouts that planned changes wait for.
    pub fn flush_holds(&self) -> &FlushHolds {
        &self.flush_holds
    }

    /// Returns the time at which the lease expires.
    pub fn lease_until(&self) -> Time {
        Time(self.lease_until.load(Ordering::SeqCst))
    }

    /// Returns a counter that increments on every change that may let a waiting call start, or must stop a
    /// call.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub(crate) fn set_lease(&self, deadline: Time) {
        let apply = |deadline: Time| self.lease_until.store(deadline.0, Ordering::SeqCst);
        #[cfg(feature = "failpoints")]
        self.failpoints.update_lease(deadline, apply);
        #[cfg(not(feature = "failpoints"))]
        apply(deadline);
        self.notify_lease_change();
    }

    /// Wakes all waiters if the lease has started or expired since the last notification. Must be called on
    /// every tick.
    pub(crate) fn notify_lease_change(&self) {
        let live = self.lease_live();
        if self.notified_live.swap(live, Ordering::SeqCst) != live {
            tracing::info!(
                "lease {}",
                if live { "acquired" } else { "expired; this node is not serving any shards" }
            );
            self.notify_changed();
        }
    }

    pub(crate) fn start(&self, shard: ShardId, epoch: Epoch) {
        if let Some(row) = self.row(shard) {
            // Leave `held` unchanged, because the shard may have been held since the decision to serve it.
            let previous = row.epoch.swap(epoch.0, Ordering::SeqCst);
            debug_assert!(previous == 0 || previous == epoch.0, "shard {shard} is served in two epochs");
        }
    }

    pub(crate) fn stop(&self, shard: ShardId) {
        if let Some(row) = self.row(shard) {
            row.epoch.store(0, Ordering::SeqCst);
            row.is_held.store(false, Ordering::SeqCst);
        }
    }

    pub(crate) fn hold(&self, shard: ShardId, is_held: bool) {
        if let Some(row) = self.row(shard) {
            row.is_held.store(is_held, Ordering::SeqCst);
        }
    }

    /// Returns the number of outstanding permits for a shard.
    pub fn calls(&self, shard: ShardId) -> u32 {
        self.row(shard).map_or(0, |row| row.calls.load(Ordering::SeqCst))
    }

    pub(crate) fn is_idle(&self, shard: ShardId) -> bool {
        self.calls(shard) == 0
    }

    /// Completes when a call on a held shard has finished.
    pub(crate) async fn idle(&self) {
        self.idle.notified().await;
    }

    /// Wakes all tasks that are waiting for a change.
    pub(crate) fn notify_changed(&self) {
        #[cfg(feature = "failpoints")]
        if self.failpoints.withholds_changes() {
            return;
        }
        self.changed.send_modify(|count| *count += 1);
    }
}

/// Permission to run one call.
#[derive(Debug)]
pub struct CallPermit {
    table: Arc<ServingTable>,
    shard: ShardId,
    epoch: Epoch,
    flush_hold: OnceLock<FlushHold>,
}

impl CallPermit {
    /// Returns the epoch under which the call runs.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Makes planned changes wait for this call until its reply is released. Returns false if a change has
    /// already closed the workload, so that the call must not leave any timeouts.
    pub fn hold_for_flush(&self, workload: &str) -> bool {
        let holds = &self.table.flush_holds;
        self.flush_hold.get_or_init(|| holds.hold(self.shard, workload));
        !holds.is_closed(ShardEpoch { shard: self.shard, epoch: self.epoch }, workload)
    }

    /// Returns the hold that [`CallPermit::hold_for_flush`] has taken.
    pub fn flush_hold(&self) -> Option<&FlushHold> {
        self.flush_hold.get()
    }

    /// Returns whether the call's reply may be sent now (rule 18).
    pub fn may_reply(&self) -> bool {
        Mutation::EpochCheck.is_active()
            || self.table.serving(self.shard) == Some(self.epoch) && self.table.lease_live()
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        let Some(row) = self.table.row(self.shard) else { return };
        if row.calls.fetch_sub(1, Ordering::SeqCst) == 1 && row.is_held.load(Ordering::SeqCst) {
            self.table.idle.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock;

    fn table() -> Arc<ServingTable> {
        let table = Arc::new(ServingTable::default());
        table.set_lease(clock::now() + Duration::from_secs(60));
        table.start(ShardId(1), Epoch(7));
        table
    }

    #[test]
    fn call_requires_served_shard() {
        let table = table();
        assert_eq!(table.enter(ShardId(0)).unwrap_err(), NotServing::NotOwner);
        assert_eq!(table.enter(ShardId(9)).unwrap_err(), NotServing::NotOwner);
        let permit = table.enter(ShardId(1)).unwrap();
        assert_eq!(permit.epoch(), Epoch(7));
        assert!(permit.may_reply());
        assert!(!table.is_idle(ShardId(1)));
        drop(permit);
        assert!(table.is_idle(ShardId(1)));
        assert!(table.is_idle(ShardId(0)), "a refused call is not counted");
    }

    #[test]
    fn reply_requires_epoch_and_lease() {
        let table = table();
        let permit = table.enter(ShardId(1)).unwrap();
        table.set_lease(clock::now());
        assert!(!permit.may_reply());
        assert_eq!(table.enter(ShardId(1)).unwrap_err(), NotServing::NoLease);
        table.set_lease(clock::now() + Duration::from_secs(60));
        assert!(permit.may_reply());
        table.stop(ShardId(1));
        assert!(!permit.may_reply());
        table.start(ShardId(1), Epoch(8));
        assert!(!permit.may_reply(), "an epoch later is another epoch");
    }

    #[test]
    fn lease_expiry_wakes_waiters() {
        let table = table();
        let before = *table.changed().borrow();
        table.notify_lease_change();
        assert_eq!(*table.changed().borrow(), before, "nothing has changed");
        table.lease_until.store(1, Ordering::SeqCst);
        table.notify_lease_change();
        assert_eq!(*table.changed().borrow(), before + 1);
    }

    #[tokio::test]
    async fn held_shard_rejects_calls_and_drains() {
        let table = table();
        let permit = table.enter(ShardId(1)).unwrap();
        table.hold(ShardId(1), true);
        assert_eq!(table.enter(ShardId(1)).unwrap_err(), NotServing::HandingOver);
        drop(permit);
        tokio::time::timeout(Duration::from_secs(5), table.idle()).await.unwrap();
        assert!(table.is_idle(ShardId(1)));
        table.hold(ShardId(1), false);
        assert!(table.enter(ShardId(1)).is_ok());
    }
}
