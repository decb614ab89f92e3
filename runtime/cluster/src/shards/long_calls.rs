//! Tracks the calls that a planned change waits for, and the calls that it defers meanwhile (rule 22).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::messages::{ShardEpoch, ToLeader};
use shardloom_sharding::protocol::node::CallWaits;
use shardloom_sharding::protocol::timing::Time;

use crate::clock;

/// The age from which a call delays a move. A steady stream of shorter calls must not.
const LONG_CALL_MIN: Duration = Duration::from_secs(1);
/// A workload is slow if a timer or message runs for longer than this, which is the default hold.
const SLOW_STORED_CALL_MIN: Duration = Duration::from_millis(100);
/// Time that a workload stays slow after such a call or a long one, to cover the gaps between them.
const SLOW_PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct SuspendedCall {
    workload: String,
    since: Time,
    /// Whether it is a timer or a message.
    is_stored: bool,
}

impl SuspendedCall {
    fn is_slow(&self, now: Time) -> bool {
        now.since(self.since) >= if self.is_stored { SLOW_STORED_CALL_MIN } else { LONG_CALL_MIN }
    }
}

#[derive(Debug, Default)]
struct SuspendedCalls {
    last_id: u64,
    calls: BTreeMap<(ShardId, u64), SuspendedCall>,
    /// The end of each workload's last slow call.
    slow_workloads: BTreeMap<String, Time>,
    /// The workloads whose calls have committed in parts. An abort can fail such a call.
    partial_workloads: BTreeSet<String>,
}

impl SuspendedCalls {
    fn on(&self, shard: ShardId) -> impl Iterator<Item = &SuspendedCall> {
        self.calls.range((shard, 0)..=(shard, u64::MAX)).map(|(_, call)| call)
    }

    /// A slow workload's timers count at any age, and so do calls that may commit in parts. That wait ends,
    /// because no further ones start.
    fn is_busy(&self, shard: ShardId, now: Time) -> bool {
        self.on(shard).any(|call| {
            call.is_slow(now)
                || call.is_stored && self.slow_workloads.contains_key(&call.workload)
                || self.partial_workloads.contains(&call.workload)
        })
    }
}

/// This node's suspended calls, and the moves that wait for them.
#[derive(Debug, Default)]
pub struct LongCalls {
    /// Locked before `suspended`.
    waits: Mutex<CallWaits>,
    suspended: Mutex<SuspendedCalls>,
    /// Whether there are `partial_workloads`, so that calls on other nodes take no lock.
    has_partial_workloads: AtomicBool,
}

/// A call must be routed again, because a planned change is about to end its epoch.
#[derive(Debug)]
pub struct ImminentMove;

/// Tracks a call until dropped.
#[derive(Debug)]
pub struct SuspendedCallGuard<'a> {
    registry: &'a LongCalls,
    key: (ShardId, u64),
}

impl LongCalls {
    /// Tracks a call that did not finish at once. `is_stored` is true for a timer or a message.
    pub fn track(&self, shard: ShardId, workload: &str, is_stored: bool) -> SuspendedCallGuard<'_> {
        let call = SuspendedCall { workload: workload.to_owned(), since: clock::now(), is_stored };
        let mut suspended = self.suspended.lock();
        suspended.last_id += 1;
        let key = (shard, suspended.last_id);
        suspended.calls.insert(key, call);
        SuspendedCallGuard { registry: self, key }
    }

    /// Returns whether the workload's timers and messages must wait, because a move would abort them.
    pub fn defers(&self, shard: ShardEpoch, workload: &str) -> bool {
        if !self.waits.lock().is_moving(shard) {
            return false;
        }
        let (suspended, now) = (self.suspended.lock(), clock::now());
        suspended.slow_workloads.contains_key(workload)
            || suspended.on(shard.shard).any(|call| call.workload == workload && call.is_slow(now))
    }

    /// Makes planned changes wait for all calls of a workload, because they may commit in parts.
    pub fn record_partial_commit(&self, workload: &str) {
        let mut suspended = self.suspended.lock();
        if !suspended.partial_workloads.contains(workload) {
            suspended.partial_workloads.insert(workload.to_owned());
            self.has_partial_workloads.store(true, Ordering::Relaxed);
        }
    }

    /// Tracks a call from its start if it may commit in parts, so that either a move waits for the call, or
    /// the call for the move. `callers` are the shards of the calls that await it. It also starts if a move
    /// waits for one of those, or must wait for a long call anyway.
    pub fn admit(
        &self,
        shard: ShardEpoch,
        workload: &str,
        is_stored: bool,
        mut callers: impl Iterator<Item = ShardEpoch>,
    ) -> Result<Option<SuspendedCallGuard<'_>>, ImminentMove> {
        if !self.has_partial_workloads.load(Ordering::Relaxed)
            || !self.suspended.lock().partial_workloads.contains(workload)
        {
            return Ok(None);
        }
        let waits = self.waits.lock();
        let is_long = |call: &SuspendedCall| clock::now().since(call.since) >= LONG_CALL_MIN;
        if waits.is_moving(shard)
            && !callers.any(|caller| waits.is_moving(caller))
            && !self.suspended.lock().on(shard.shard).any(is_long)
        {
            return Err(ImminentMove);
        }
        Ok(Some(self.track(shard.shard, workload, is_stored)))
    }

    /// See [`CallWaits::handle_caught_up`].
    pub(crate) fn handle_caught_up(
        &self,
        limit: Duration,
        leader: NodeId,
        shards: Vec<ShardEpoch>,
    ) -> Vec<ToLeader> {
        let now = clock::now();
        self.waits
            .lock()
            .handle_caught_up(now, limit, leader, shards, |shard| self.suspended.lock().is_busy(shard, now))
    }

    /// See [`CallWaits::tick`].
    pub(crate) fn tick(&self, now: Time, limit: Duration) -> Vec<(NodeId, ToLeader)> {
        self.suspended.lock().slow_workloads.retain(|_, end| now.since(*end) < SLOW_PERIOD);
        self.waits.lock().tick(now, limit, |shard| self.suspended.lock().is_busy(shard, now))
    }
}

impl Drop for SuspendedCallGuard<'_> {
    fn drop(&mut self) {
        let (mut suspended, now) = (self.registry.suspended.lock(), clock::now());
        if let Some(call) = suspended.calls.remove(&self.key).filter(|call| call.is_slow(now)) {
            suspended.slow_workloads.insert(call.workload, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::Epoch;

    use super::*;

    #[test]
    fn move_waits_for_partial_calls_and_defers_new_ones() {
        let [moving, other] = [1, 2].map(|shard| ShardEpoch { shard: ShardId(shard), epoch: Epoch(7) });
        let calls = LongCalls::default();
        let report = || calls.handle_caught_up(Duration::from_secs(30), NodeId(1), vec![moving]);
        calls.record_partial_commit("rooms");
        let admit =
            |shard, workload, caller: Option<_>| calls.admit(shard, workload, false, caller.into_iter());

        let running = admit(moving, "rooms", None).unwrap();
        assert!(matches!(report()[..], [ToLeader::WaitingForCalls { .. }]));
        assert!(admit(moving, "rooms", Some(moving)).is_ok());
        drop(running);
        assert!(matches!(report()[..], [ToLeader::CaughtUp { .. }]));

        assert!(admit(moving, "rooms", None).is_err() && admit(moving, "rooms", Some(other)).is_err());
        assert!(admit(moving, "counter", None).is_ok() && admit(other, "rooms", None).is_ok());
    }
}
