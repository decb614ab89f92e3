//! Makes planned changes wait until resident objects have flushed their timeouts (rule 22).
//!
//! A call that may leave timeouts takes a [`FlushHold`], and then checks that its workload is not *closed* on
//! the shard. A planned change closes the shard or the workload, and then waits for the holds. So either the
//! change waits for the call's timeouts, or the call waits for the change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::messages::{ShardEpoch, ToLeader};
use shardloom_sharding::protocol::node::CallWaits;
use shardloom_sharding::protocol::timing::Time;
use tokio::sync::Notify;

use crate::clock;

/// Delays the planned changes of one workload on one shard, until all clones are dropped.
#[derive(Debug, Clone, Default)]
pub struct FlushHold(Arc<()>);

impl FlushHold {
    /// Returns whether there is a clone besides the one in the table.
    fn is_taken(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// A change other than a move that is about to drop instances.
#[derive(Debug)]
struct Closure {
    /// `None` covers all workloads.
    workload: Option<String>,
    until: Time,
}

#[derive(Debug, Default)]
struct HoldTable {
    holds: BTreeMap<ShardId, BTreeMap<String, FlushHold>>,
    /// The workloads that have ever taken a hold.
    workloads: BTreeSet<String>,
    closures: BTreeMap<u128, Closure>,
}

/// This node's holds, and the changes that wait for them.
#[derive(Debug, Default)]
pub struct FlushHolds {
    /// The closed shards. Locked before `table`.
    moves: Mutex<CallWaits>,
    table: Mutex<HoldTable>,
    flush_requested: Notify,
}

impl FlushHolds {
    pub(super) fn hold(&self, shard: ShardId, workload: &str) -> FlushHold {
        let table = &mut *self.table.lock();
        let holds = table.holds.entry(shard).or_default();
        if let Some(hold) = holds.get(workload) {
            return hold.clone();
        }
        table.workloads.insert(workload.to_owned());
        holds.entry(workload.to_owned()).or_default().clone()
    }

    /// Returns whether an object of the workload has ever had timeouts on this node. The calls of other
    /// workloads need no hold, unless they turn out to leave timeouts.
    pub fn has_had_timeouts(&self, workload: &str) -> bool {
        self.table.lock().workloads.contains(workload)
    }

    /// Returns whether a planned change is about to drop the workload's instances on the shard.
    pub fn is_closed(&self, shard: ShardEpoch, workload: &str) -> bool {
        let covers = |closure: &Closure| {
            closure.workload.as_ref().is_none_or(|name| name == workload) && clock::now() < closure.until
        };
        let is_moving = self.moves.lock().is_moving(shard);
        is_moving || self.table.lock().closures.values().any(covers)
    }

    /// Closes a workload, or all, on every shard. This replaces an earlier closure with the same ID.
    pub fn close(&self, id: u128, workload: Option<String>, duration: Duration) {
        self.table.lock().closures.insert(id, Closure { workload, until: clock::now() + duration });
        self.request_flush();
    }

    /// Returns whether a workload, or any, has a hold on any shard.
    pub fn is_held(&self, workload: Option<&str>) -> bool {
        let table = self.table.lock();
        let mut holds = table.holds.values().flatten();
        holds.any(|(name, hold)| hold.is_taken() && workload.is_none_or(|workload| workload == name))
    }

    /// Reports that an instance may have to be flushed now.
    pub fn request_flush(&self) {
        self.flush_requested.notify_one();
    }

    /// Waits for [`FlushHolds::request_flush`]. Cancel safe.
    pub async fn flush_requested(&self) {
        self.flush_requested.notified().await;
    }

    fn is_shard_held(&self, shard: ShardId) -> bool {
        self.table.lock().holds.get(&shard).is_some_and(|holds| holds.values().any(FlushHold::is_taken))
    }

    /// Closes the shards of a `CaughtUp` report, and returns the reports to send in its place.
    pub(crate) fn delay_report(&self, limit: Duration, leader: NodeId, report: ToLeader) -> Vec<ToLeader> {
        let ToLeader::CaughtUp { shards } = report else { return vec![report] };
        let is_held = |shard| self.is_shard_held(shard);
        let reports = self.moves.lock().handle_caught_up(clock::now(), limit, leader, shards, is_held);
        self.request_flush();
        reports
    }

    /// See [`CallWaits::tick`].
    pub(crate) fn tick(&self, now: Time, limit: Duration) -> Vec<(NodeId, ToLeader)> {
        self.table.lock().closures.retain(|_, closure| now < closure.until);
        self.moves.lock().tick(now, limit, |shard| self.is_shard_held(shard))
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::Epoch;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);
    const LEADER: NodeId = NodeId(1);
    const SHARD: ShardEpoch = ShardEpoch { shard: ShardId(4), epoch: Epoch(7) };

    #[test]
    fn move_closes_its_shard_and_waits_for_holds() {
        let holds = FlushHolds::default();
        let (hold, _elsewhere) = (holds.hold(SHARD.shard, "w"), holds.hold(ShardId(5), "w"));
        assert!(!holds.is_closed(SHARD, "w"));
        let caught_up = || ToLeader::CaughtUp { shards: vec![SHARD] };
        let reports = holds.delay_report(LIMIT, LEADER, caught_up());
        assert_eq!(reports, [ToLeader::WaitingForCalls { shards: vec![SHARD] }]);
        assert_eq!(holds.tick(clock::now(), LIMIT), []);
        drop(hold);
        assert_eq!(holds.tick(clock::now(), LIMIT), [(LEADER, caught_up())]);
        assert!(
            holds.is_closed(SHARD, "w") && !holds.is_closed(ShardEpoch { epoch: Epoch(8), ..SHARD }, "w")
        );
    }

    #[test]
    fn closure_covers_its_workload_until_it_expires() {
        let holds = FlushHolds::default();
        let _hold = holds.hold(SHARD.shard, "w");
        assert!(holds.is_held(None) && holds.is_held(Some("w")) && !holds.is_held(Some("other")));
        holds.close(1, Some("w".into()), LIMIT);
        assert!(holds.is_closed(SHARD, "w") && !holds.is_closed(SHARD, "other"));
        holds.close(1, Some("w".into()), Duration::ZERO);
        assert!(!holds.is_closed(SHARD, "w"));
    }
}
