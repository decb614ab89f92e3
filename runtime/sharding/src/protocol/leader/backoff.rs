//! Backoff for stalled moves. They are retried at growing intervals, and reported after several attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ShardId};
use crate::plan::Reason;

use super::super::timing::Time;
use super::running_move::RunningMove;

/// The backoff after the first stall. It doubles with each further stall. It is shorter than the one-minute
/// stall timeout, because the obstacle may be gone.
const BACKOFF_INITIAL: Duration = Duration::from_secs(10);
/// The maximum backoff, so that moves resume within minutes of a fix.
const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// The maximum backoff for a move that replaces a missing replica, because the shard's data is at risk in the
/// meantime.
const REPAIR_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A move is reported after this many stalls, because a single one may be a fluke.
const REPORT_AFTER_STALLS: u32 = 2;
/// Maximum number of moves in a report.
const REPORTED_MOVES_MAX: usize = 64;
/// A shard's backoff is reset after this long without a stall. This exceeds the maximum backoff plus the next
/// attempt.
const BACKOFF_RESET_DELAY: Duration = Duration::from_secs(1_800);

#[derive(Clone, Debug)]
struct MoveBackoff {
    stalls: u32,
    last: Time,
    target: NodeId,
    gains: Vec<NodeId>,
    reason: Reason,
}

impl MoveBackoff {
    fn delay(&self) -> Duration {
        let doublings = self.stalls.saturating_sub(1).min(BACKOFF_MAX.as_secs().ilog2());
        let longest = if self.reason.restores_replica() { REPAIR_BACKOFF_MAX } else { BACKOFF_MAX };
        (BACKOFF_INITIAL * (1 << doublings)).min(longest)
    }
}

/// A move that has stalled repeatedly and is still needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledMove {
    pub shard: ShardId,
    /// The intended owner.
    pub to: NodeId,
    /// The nodes that would gain a replica.
    pub gains: Vec<NodeId>,
    pub reason: Reason,
    /// The number of times that the move has stalled.
    pub stalls: u32,
    /// The remaining backoff. Zero while the move is being retried.
    pub retry_in: Duration,
}

/// The backoff state of one leader's stalled moves.
#[derive(Clone, Debug, Default)]
pub(super) struct MoveBackoffs {
    shards: BTreeMap<ShardId, MoveBackoff>,
}

impl MoveBackoffs {
    /// Records that a move has stalled.
    pub(super) fn record_stall(&mut self, now: Time, running_move: &RunningMove) {
        let stalls = self.shards.get(&running_move.change.shard).map_or(0, |backoff| backoff.stalls) + 1;
        let backoff = MoveBackoff {
            stalls,
            last: now,
            target: running_move.change.owner,
            gains: running_move.gains.iter().map(|gain| gain.node).collect(),
            reason: running_move.reason,
        };
        self.shards.insert(running_move.change.shard, backoff);
    }

    /// Whether the shard's backoff, if any, has elapsed.
    pub(super) fn may_start(&self, now: Time, shard: ShardId) -> bool {
        self.shards.get(&shard).is_none_or(|backoff| now.since(backoff.last) >= backoff.delay())
    }

    /// Clears a shard's backoff, for example because it has moved.
    pub(super) fn reset(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
    }

    /// Drops old entries.
    pub(super) fn tick(&mut self, now: Time) {
        self.shards.retain(|_, backoff| now.since(backoff.last) < BACKOFF_RESET_DELAY);
    }

    /// Returns the repeatedly stalled moves that are still needed, for reporting to operators.
    pub(super) fn report(&self, now: Time, is_needed: impl Fn(ShardId) -> bool) -> Vec<StalledMove> {
        let reported_shards = self.shards.iter().filter(|(_, backoff)| backoff.stalls >= REPORT_AFTER_STALLS);
        let reported_shards =
            reported_shards.filter(|(shard, _)| is_needed(**shard)).take(REPORTED_MOVES_MAX);
        reported_shards
            .map(|(shard, backoff)| StalledMove {
                shard: *shard,
                to: backoff.target,
                gains: backoff.gains.clone(),
                reason: backoff.reason,
                stalls: backoff.stalls,
                retry_in: backoff.delay().saturating_sub(now.since(backoff.last)),
            })
            .collect()
    }
}
