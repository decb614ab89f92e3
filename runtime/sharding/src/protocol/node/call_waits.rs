//! Delays an owner's `CaughtUp` reports while long calls run on their shards (rule 22). Any message may be
//! delayed, so safety does not depend on this.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::{Epoch, NodeId, ShardId};
use crate::protocol::messages::{MESSAGE_SHARDS_MAX, ShardEpoch, ToLeader};
use crate::protocol::timing::Time;

/// A move counts as abandoned after this long without a report. The leader requests one every second.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
struct CallWait {
    epoch: Epoch,
    started_at: Time,
    reported_at: Time,
    /// The recipient of the delayed report. `None` once it is sent.
    leader: Option<NodeId>,
}

/// The shards of one owner that are about to move.
#[derive(Clone, Debug, Default)]
pub struct CallWaits {
    waits: BTreeMap<ShardId, CallWait>,
}

impl CallWaits {
    /// Returns the messages to send in place of `CaughtUp`. `is_busy` tells whether a shard has long calls.
    pub fn handle_caught_up(
        &mut self,
        now: Time,
        limit: Duration,
        leader: NodeId,
        shards: Vec<ShardEpoch>,
        is_busy: impl Fn(ShardId) -> bool,
    ) -> Vec<ToLeader> {
        let (mut ready, mut busy) = (Vec::new(), Vec::new());
        for shard_epoch @ ShardEpoch { shard, epoch } in shards {
            let earlier = self.waits.get(&shard).filter(|wait| wait.epoch == epoch);
            let started_at = earlier.map_or(now, |wait| wait.started_at);
            let must_wait = now.since(started_at) < limit && is_busy(shard);
            let leader = must_wait.then_some(leader);
            self.waits.insert(shard, CallWait { epoch, started_at, reported_at: now, leader });
            if must_wait { busy.push(shard_epoch) } else { ready.push(shard_epoch) }
        }
        let ready = (!ready.is_empty()).then_some(ToLeader::CaughtUp { shards: ready });
        let busy = (!busy.is_empty()).then_some(ToLeader::WaitingForCalls { shards: busy });
        ready.into_iter().chain(busy).collect()
    }

    /// Forgets abandoned moves, and returns the reports whose wait is over, with their recipients.
    pub fn tick(
        &mut self,
        now: Time,
        limit: Duration,
        is_busy: impl Fn(ShardId) -> bool,
    ) -> Vec<(NodeId, ToLeader)> {
        self.waits.retain(|_, wait| now.since(wait.reported_at) < ABANDON_TIMEOUT);
        let mut ready: BTreeMap<NodeId, Vec<ShardEpoch>> = BTreeMap::new();
        for (&shard, wait) in &mut self.waits {
            if let Some(leader) =
                wait.leader.take_if(|_| now.since(wait.started_at) >= limit || !is_busy(shard))
            {
                ready.entry(leader).or_default().push(ShardEpoch { shard, epoch: wait.epoch });
            }
        }
        let reports = ready.iter().flat_map(|(leader, shards)| {
            shards
                .chunks(MESSAGE_SHARDS_MAX)
                .map(|part| (*leader, ToLeader::CaughtUp { shards: part.to_vec() }))
        });
        reports.collect()
    }

    /// Returns whether a planned change is about to end this epoch.
    pub fn is_moving(&self, shard: ShardEpoch) -> bool {
        self.waits.get(&shard.shard).is_some_and(|wait| wait.epoch == shard.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);
    const LEADER: NodeId = NodeId(1);
    const SHARD: ShardEpoch = ShardEpoch { shard: ShardId(4), epoch: Epoch(7) };

    fn second(seconds: u64) -> Time {
        Time(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn report_waits_for_the_call_or_the_limit() {
        for call_end in 1..60 {
            let mut waits = CallWaits::default();
            let released_at = (0..60).find(|&now| {
                let reports = waits.tick(second(now), LIMIT, |_| now < call_end);
                if reports.is_empty() {
                    let replies = waits.handle_caught_up(second(now), LIMIT, LEADER, vec![SHARD], |_| true);
                    assert_eq!(replies, [ToLeader::WaitingForCalls { shards: vec![SHARD] }]);
                }
                reports == [(LEADER, ToLeader::CaughtUp { shards: vec![SHARD] })]
            });
            assert_eq!(released_at, Some(call_end.min(30)));
            assert!(waits.is_moving(SHARD), "no long call may start before the hold");
        }
    }

    #[test]
    fn abandoned_move_is_forgotten() {
        let mut waits = CallWaits::default();
        waits.handle_caught_up(second(0), LIMIT, LEADER, vec![SHARD], |_| true);
        assert!(waits.is_moving(SHARD) && !waits.is_moving(ShardEpoch { epoch: Epoch(8), ..SHARD }));
        assert_eq!(waits.tick(second(3), LIMIT, |_| false), []);
        assert!(!waits.is_moving(SHARD));
    }
}
