//! An owner's view of another replica or learner: its replication progress and the next entries to send.

use crate::ids::{Position, Replica};

use super::effect::ShardEffect;
use super::log::LogIndex;
use super::messages::{RANGE_ENTRIES_MAX, ShardEpoch};
use super::ranges::{AppendRange, RetentionCutoff, SnapshotTransfer};
use super::timing::{Time, Timing};

/// Maximum number of unacknowledged entries in flight to one replica, so that a slow disk does not build up a
/// queue.
pub(super) const UNACKED_ENTRIES_MAX: u64 = 4 * RANGE_ENTRIES_MAX;

/// Maximum number of entries that the log retains for a lagging replica. A replica that is further behind
/// gets a snapshot.
pub(super) const RETAINED_ENTRIES_MAX: u64 = 256 << 10;

/// The retention limit for a replica that is receiving or has received a snapshot, because another snapshot
/// would take just as long. A busy shard writes this many entries in half an hour. Each entry takes 16 bytes
/// of the owner's memory.
pub(super) const SNAPSHOT_RETAINED_ENTRIES_MAX: u64 = 16 << 20;

/// After this many consecutive unanswered messages, a replica counts as unreachable and the log stops
/// retaining entries for it.
const UNREACHABLE_RETRIES: u8 = 5;

/// After this many consecutive unanswered messages, a replica is reported as lagging. This takes about 20
/// seconds, which is longer than a restart or an election.
const LAGGING_RETRIES: u8 = 10;

/// Maximum number of times that the resend interval doubles: from 200 ms to 3.2 s for an unreachable replica.
const RESEND_DOUBLINGS_MAX: u8 = 4;

/// The replication state of another replica or a learner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    pub(super) replica: Replica,
    /// Whether the follower is a replica in this epoch. A learner does not count towards quorums.
    pub(super) in_quorum: bool,
    /// The next entry to send.
    pub(super) next: Position,
    /// The highest acknowledged position, or 0 if unknown.
    pub(super) acked: Position,
    /// The last commit position sent to the follower.
    pub(super) sent_commit: Position,
    /// Time of the last message to the follower.
    pub(super) sent_at: Time,
    /// Number of resends since the follower last replied.
    pub(super) retries: u8,
    /// The follower lacks entries that the log no longer has, so it gets a snapshot instead.
    pub(super) needs_snapshot: bool,
    /// The send window has no space for the next entries.
    pub(super) is_blocked: bool,
    /// Progress of the current or most recent snapshot transfer.
    pub(super) transfer: Option<SnapshotTransfer>,
}

impl Follower {
    /// Creates a follower whose replication starts at `next`.
    pub(super) fn new(replica: Replica, in_quorum: bool, next: Position, now: Time) -> Follower {
        Follower {
            replica,
            in_quorum,
            next,
            acked: Position(0),
            sent_commit: Position(0),
            sent_at: now,
            retries: 0,
            needs_snapshot: false,
            is_blocked: false,
            transfer: None,
        }
    }

    /// Whether the resend timeout has passed without a reply.
    pub(super) fn is_resend_due(&self, now: Time, timing: &Timing) -> bool {
        now.since(self.sent_at) >= timing.resend * (1 << self.retries.min(RESEND_DOUBLINGS_MAX))
    }

    /// Whether the follower lacks entries and has not replied for a long time.
    pub(super) fn is_lagging(&self, tail: Position) -> bool {
        self.acked < tail && self.retries >= LAGGING_RETRIES
    }

    /// Returns the position after which the log must retain all entries for this replica.
    pub(super) fn retain_after(&self, tail: Position, retention: RetentionCutoff) -> Option<Position> {
        let is_within = |start_position: Position, entries: u64| {
            start_position > Position(0) && start_position.0 + entries >= tail.0
        };
        let start_position = match self.transfer.filter(|_| self.needs_snapshot) {
            Some(transfer) => transfer.base.max(self.acked),
            None => self.acked,
        };
        let (entries_max, cutoff) = match self.transfer {
            Some(_) => (SNAPSHOT_RETAINED_ENTRIES_MAX, retention.snapshot),
            None => (RETAINED_ENTRIES_MAX, retention.lagging),
        };
        let is_active = self.retries < UNREACHABLE_RETRIES && is_within(start_position, entries_max);
        (is_active || is_within(start_position, UNACKED_ENTRIES_MAX)).then_some(start_position.max(cutoff))
    }

    pub(super) fn replicate(
        &mut self,
        now: Time,
        shard: ShardEpoch,
        commit: Position,
        log: &LogIndex,
        out: &mut Vec<ShardEffect>,
    ) {
        let last = log.tail().position;
        while !self.needs_snapshot
            && !self.is_blocked
            && self.next <= last
            && self.next.0 <= self.acked.0.max(self.initial_window_start()) + UNACKED_ENTRIES_MAX
        {
            let Some(previous) = log.tail_at(Position(self.next.0 - 1)) else {
                self.send_snapshot(now, shard, out);
                return;
            };
            let range_end = last.min(Position(self.next.0 + RANGE_ENTRIES_MAX - 1));
            out.push(ShardEffect::Append(
                self.replica.node,
                AppendRange { shard, previous, last: range_end, commit },
            ));
            self.next = range_end.next();
            self.sent_at = now;
            self.sent_commit = commit;
        }
    }

    /// Returns the position from which unacknowledged entries are counted before the first acknowledgement.
    pub(super) fn initial_window_start(&self) -> u64 {
        if self.acked == Position(0) { self.next.0 } else { 0 }
    }

    /// Sends an empty append, either to check whether the entry before `next` matches or to propagate the
    /// commit position.
    pub(super) fn probe(
        &mut self,
        now: Time,
        shard: ShardEpoch,
        commit: Position,
        log: &LogIndex,
        out: &mut Vec<ShardEffect>,
    ) {
        if self.next > log.tail().position && log.tail_at(Position(self.next.0 - 1)).is_some() {
            self.send_empty_append(now, shard, commit, log, out);
        }
    }

    /// Sends an empty append to learn which of the sent entries have arrived, since they may only be delayed.
    /// Entries in flight are not resent, because a slow replica would otherwise get even more load.
    pub(super) fn send_empty_append(
        &mut self,
        now: Time,
        shard: ShardEpoch,
        commit: Position,
        log: &LogIndex,
        out: &mut Vec<ShardEffect>,
    ) {
        let Some(previous) = log.tail_at(Position(self.next.0 - 1)) else {
            self.send_snapshot(now, shard, out);
            return;
        };
        let range = AppendRange { shard, previous, last: previous.position, commit };
        out.push(ShardEffect::Append(self.replica.node, range));
        self.sent_at = now;
        self.sent_commit = commit;
    }

    pub(super) fn send_snapshot(&mut self, now: Time, shard: ShardEpoch, out: &mut Vec<ShardEffect>) {
        self.needs_snapshot = true;
        self.sent_at = now;
        out.push(ShardEffect::SendSnapshot(self.replica.node, shard.epoch));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DiskId, NodeId};

    const TAIL: Position = Position(100_000);
    const NO_CUTOFF: RetentionCutoff = RetentionCutoff { lagging: Position(0), snapshot: Position(0) };

    fn follower() -> Follower {
        let replica = Replica { node: NodeId(2), disk: DiskId(3) };
        Follower::new(replica, false, Position(1), Time(0))
    }

    #[test]
    fn log_is_retained_from_snapshot_base() {
        let mut follower = follower();
        assert_eq!(follower.retain_after(TAIL, NO_CUTOFF), None);
        follower.needs_snapshot = true;
        follower.transfer = Some(SnapshotTransfer { base: Position(7_000), sent_bytes: 0, total_bytes: 9 });
        assert_eq!(follower.retain_after(TAIL, NO_CUTOFF), Some(Position(7_000)));
        follower.needs_snapshot = false;
        follower.acked = Position(7_000);
        assert_eq!(
            follower.retain_after(TAIL, NO_CUTOFF),
            Some(Position(7_000)),
            "the follower has the snapshot and is catching up"
        );
    }

    #[test]
    fn unresponsive_follower_is_lagging() {
        let timing = Timing::DEFAULT;
        let mut follower = follower();
        let mut now = Time(0);
        while !follower.is_lagging(TAIL) {
            now = now + timing.tick;
            if follower.is_resend_due(now, &timing) {
                (follower.sent_at, follower.retries) = (now, follower.retries + 1);
            }
        }
        assert!((15..30).contains(&now.since(Time(0)).as_secs()), "{now:?}");
        follower.acked = TAIL;
        assert!(!follower.is_lagging(TAIL), "the follower has the whole log");
    }

    #[test]
    fn log_retention_is_limited() {
        let mut follower = follower();
        follower.acked = Position(7_000);
        follower.retries = UNREACHABLE_RETRIES;
        assert_eq!(follower.retain_after(TAIL, NO_CUTOFF), None);
        follower.acked = Position(TAIL.0 - 1);
        assert_eq!(
            follower.retain_after(TAIL, NO_CUTOFF),
            Some(follower.acked),
            "a short missing suffix is retained"
        );
        follower.retries = 0;
        assert_eq!(
            follower.retain_after(Position(follower.acked.0 + RETAINED_ENTRIES_MAX + 1), NO_CUTOFF),
            None
        );
    }

    #[test]
    fn snapshot_transfer_extends_retention() {
        let mut follower = follower();
        follower.needs_snapshot = true;
        follower.transfer = Some(SnapshotTransfer { base: Position(7), sent_bytes: 0, total_bytes: 9 });
        let tail = Position(10 * RETAINED_ENTRIES_MAX);
        let retention = RetentionCutoff { lagging: Position(tail.0 - 100), snapshot: Position(0) };
        assert_eq!(follower.retain_after(tail, retention), Some(Position(7)));
        let low_on_space = RetentionCutoff { snapshot: Position(50), ..retention };
        assert_eq!(follower.retain_after(tail, low_on_space), Some(Position(50)));
    }
}
