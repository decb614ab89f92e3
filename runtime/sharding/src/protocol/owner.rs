//! The owner of one shard in one epoch. It recovers the log, replicates it and commits entries.
//!
//! The owner's own disk is a replica like any other and follows the same rules. That replica lives next to
//! this core, in [`super::shard`].

use std::time::Duration;

use smallvec::SmallVec;

use crate::ids::{Epoch, NodeId, Position, Replica, ShardId};

use super::effect::{ShardEffect, StepContext};
use super::follower::Follower;
use super::log::LogIndex;
use super::messages::{AppendResult, LearnProgress, Learners, ShardEpoch};
use super::quorum::write_quorum;
use super::ranges::{RetentionCutoff, SnapshotTransfer};
use super::rules::{Rule, Rules};
use super::timing::Time;

/// A log that lacks at most this many entries counts as caught up, because they can be copied in one round.
pub const CAUGHT_UP_LAG_MAX: u64 = 64;

/// Learners are dropped if the leader has not requested them for this long, because it has aborted the move
/// or planned another one.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before the commit position is sent in an empty append, if no other append carries it. No reply
/// depends on it: a follower needs the position only to apply its entries.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(500);

/// An owner's progress from recovery to serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OwnerStage {
    /// The source's log is being copied.
    Copying {
        /// The replica with the winning log.
        source: Replica,
        /// Time of the last fetch request.
        requested_at: Time,
    },
    /// The barrier has been sent, but a write quorum does not have it yet.
    Recovered,
    /// A write quorum has the barrier, but the commit has not been applied yet.
    Confirmed,
    /// The commit has been applied.
    Serving,
}

/// The owner of one shard in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OwnerCore {
    shard: ShardEpoch,
    stage: OwnerStage,
    barrier: Position,
    commit: Position,
    /// Whether this node's own disk is a replica in this epoch.
    is_replica: bool,
    followers: SmallVec<Follower, 2>,
    learning: Option<Learners>,
    /// Time of the leader's last `Learn` request.
    learn_requested_at: Time,
    /// The time since which expected progress has not happened.
    waiting_since: Option<Time>,
}

impl OwnerCore {
    /// Creates an owner that starts by copying the log of `source`.
    pub fn copying(shard: ShardId, epoch: Epoch, source: Replica, now: Time) -> OwnerCore {
        OwnerCore {
            shard: ShardEpoch { shard, epoch },
            stage: OwnerStage::Copying { source, requested_at: now },
            barrier: Position(0),
            commit: Position(0),
            is_replica: false,
            followers: SmallVec::new(),
            learning: None,
            learn_requested_at: now,
            waiting_since: Some(now),
        }
    }

    /// Creates an owner whose log is recovered and has its barrier at `barrier`, and starts sending the log
    /// to the other replicas.
    pub fn recovered<R: Rules>(
        cx: &StepContext<R>,
        shard: ShardEpoch,
        barrier: Position,
        replicas: &[Replica],
        log: &LogIndex,
        out: &mut Vec<ShardEffect>,
    ) -> OwnerCore {
        let follower = |replica: &Replica| Follower::new(*replica, true, barrier.max(Position(1)), cx.now);
        let mut owner = OwnerCore {
            shard,
            stage: OwnerStage::Recovered,
            barrier,
            commit: Position(0),
            is_replica: replicas.contains(&cx.me),
            followers: replicas.iter().filter(|replica| replica.node != cx.me.node).map(follower).collect(),
            learning: None,
            learn_requested_at: cx.now,
            waiting_since: Some(cx.now),
        };
        owner.replicate(cx, log, out);
        owner
    }

    pub fn epoch(&self) -> Epoch {
        self.shard.epoch
    }

    pub fn stage(&self) -> OwnerStage {
        self.stage
    }

    /// Returns the position up to which a write quorum is known to have the log, or 0 until the shard is
    /// served.
    pub fn commit(&self) -> Position {
        self.commit
    }

    /// Switches to another source, or records a new request to the same one.
    pub fn copy_from(&mut self, source: Replica, now: Time) {
        self.stage = OwnerStage::Copying { source, requested_at: now };
    }

    /// Records that a part of the source's log has arrived.
    pub fn record_copy_progress(&mut self, now: Time) {
        self.waiting_since = Some(now);
    }

    /// Starts serving. Returns true if the owner was not serving before.
    pub fn serve(&mut self) -> bool {
        let is_starting = self.stage != OwnerStage::Serving;
        self.stage = OwnerStage::Serving;
        is_starting
    }

    /// Returns the position up to which a write quorum of the epoch's replicas has the log.
    fn quorum_position(&self, local_durable: Position) -> Position {
        let quorum_acks =
            self.followers.iter().filter(|follower| follower.in_quorum).map(|follower| follower.acked);
        let mut positions: SmallVec<Position, 5> =
            quorum_acks.chain(self.is_replica.then_some(local_durable)).collect();
        positions.sort_unstable();
        let quorum_size = write_quorum(positions.len());
        positions.len().checked_sub(quorum_size).map_or(Position(0), |index| positions[index])
    }

    /// Advances the stage and the commit position according to the replicas' progress. `local_durable` is the
    /// position up to which this node's disk has the log.
    pub fn advance<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        log: &LogIndex,
        local_durable: Position,
        out: &mut Vec<ShardEffect>,
    ) {
        let quorum_position = self.quorum_position(local_durable);
        match self.stage {
            OwnerStage::Recovered if quorum_position >= self.barrier => {
                self.stage = OwnerStage::Confirmed;
                self.waiting_since = None;
                out.push(ShardEffect::Confirm(self.shard.epoch));
                if !cx.rules.is_enabled(Rule::ServeAfterCommit) {
                    self.stage = OwnerStage::Serving;
                    out.push(ShardEffect::Serving(self.shard.epoch));
                }
            }
            OwnerStage::Serving => {
                if quorum_position > self.commit {
                    self.commit = quorum_position;
                    self.waiting_since = Some(cx.now);
                    out.push(ShardEffect::Committed(self.shard.epoch, quorum_position));
                }
                if self.commit >= log.tail().position {
                    self.waiting_since = None;
                } else if self.waiting_since.is_none() {
                    self.waiting_since = Some(cx.now);
                }
                self.check_learners(cx, log, local_durable, out);
            }
            OwnerStage::Copying { .. } | OwnerStage::Recovered | OwnerStage::Confirmed => {}
        }
    }

    /// Returns the time since which the owner has had no write quorum, or no reply from the source.
    pub fn waiting_since(&self) -> Option<Time> {
        self.waiting_since
    }

    /// Whether the source, or else a write quorum, is responsive. `has_replied` tells whether a node has
    /// recently sent this node any reply.
    pub fn has_responsive_peers(&self, has_replied: impl Fn(NodeId) -> bool) -> bool {
        if let OwnerStage::Copying { source, .. } = self.stage {
            return has_replied(source.node);
        }
        let quorum_followers = || self.followers.iter().filter(|follower| follower.in_quorum);
        let responsive = quorum_followers().filter(|follower| has_replied(follower.replica.node)).count();
        let local = usize::from(self.is_replica);
        responsive + local >= write_quorum(quorum_followers().count() + local)
    }

    /// Whether `tick` has work to do.
    pub fn is_busy(&self, log: &LogIndex) -> bool {
        let is_behind =
            |follower: &Follower| follower.acked < log.tail().position || follower.sent_commit < self.commit;
        let is_learner = |follower: &Follower| !follower.in_quorum;
        self.stage != OwnerStage::Serving
            || self.learning.is_some()
            || self.followers.iter().any(|follower| is_behind(follower) || is_learner(follower))
    }

    /// Sends each replica the entries that it lacks, within the limit on unacknowledged entries.
    pub fn replicate<R: Rules>(&mut self, cx: &StepContext<R>, log: &LogIndex, out: &mut Vec<ShardEffect>) {
        if matches!(self.stage, OwnerStage::Copying { .. }) {
            return;
        }
        let (shard, commit) = (self.shard, self.commit);
        for follower in &mut self.followers {
            follower.replicate(cx.now, shard, commit, log, out);
        }
    }

    /// Stops sending entries to a follower, because those after `last_sent` did not fit into the send window.
    pub fn block(&mut self, node: NodeId, last_sent: Position) {
        for follower in self.followers.iter_mut().filter(|follower| follower.replica.node == node) {
            follower.next = follower.next.min(last_sent.max(follower.acked).next());
            follower.is_blocked = true;
        }
    }

    pub fn unblock(&mut self, node: NodeId) {
        for follower in self.followers.iter_mut().filter(|follower| follower.replica.node == node) {
            follower.is_blocked = false;
        }
    }

    /// Handles a replica's reply to an append.
    pub fn handle_append_reply<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        from: Replica,
        outcome: AppendResult,
        log: &LogIndex,
        out: &mut Vec<ShardEffect>,
    ) {
        let (shard, commit) = (self.shard, self.commit);
        let is_sender = |follower: &&mut Follower| follower.replica == from;
        let Some(follower) = self.followers.iter_mut().find(is_sender) else { return };
        follower.retries = 0;
        match outcome {
            AppendResult::Matched(position) => {
                follower.acked = follower.acked.max(position.min(log.tail().position));
                follower.next = follower.next.max(follower.acked.next());
                follower.needs_snapshot &= follower.acked < log.base().position;
            }
            AppendResult::Mismatch(follower_log) => match log.last_common(&follower_log) {
                Some(common) => {
                    follower.next = common.position.max(follower.acked).next();
                    follower.needs_snapshot = false;
                    follower.probe(cx.now, shard, commit, log, out);
                }
                None => follower.send_snapshot(cx.now, shard, out),
            },
        }
        follower.replicate(cx.now, shard, commit, log, out);
    }

    /// Retries replicas that have not replied in time, and propagates the commit position.
    pub fn tick<R: Rules>(&mut self, cx: &StepContext<R>, log: &LogIndex, out: &mut Vec<ShardEffect>) {
        let (shard, commit) = (self.shard, self.commit);
        if let OwnerStage::Copying { .. } = self.stage {
            return;
        }
        if cx.now.since(self.learn_requested_at) >= LEARNER_TIMEOUT {
            self.learning = None;
            self.followers.retain(|follower| follower.in_quorum);
        }
        for follower in &mut self.followers {
            let due = follower.is_resend_due(cx.now, &cx.timing);
            if follower.acked < log.tail().position && due {
                follower.retries = follower.retries.saturating_add(1);
                if follower.needs_snapshot {
                    follower.send_snapshot(cx.now, shard, out);
                    continue;
                }
                follower.send_empty_append(cx.now, shard, commit, log, out);
            } else if follower.sent_commit < commit
                && follower.acked == log.tail().position
                && cx.now.since(follower.sent_at) >= COMMIT_NOTICE_DELAY
            {
                follower.probe(cx.now, shard, commit, log, out);
            }
        }
    }

    /// Records the progress of an outgoing snapshot.
    pub fn snapshot_sent(&mut self, now: Time, to: NodeId, transfer: SnapshotTransfer) {
        let to =
            self.followers.iter_mut().find(|follower| follower.replica.node == to && follower.needs_snapshot);
        if let Some(follower) = to {
            follower.transfer = Some(transfer);
            follower.sent_at = now;
            follower.retries = 0;
        }
    }

    /// Catches up the future replicas (rule 21), or reports their progress.
    pub fn learn<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        learners: Learners,
        log: &LogIndex,
        local_durable: Position,
        out: &mut Vec<ShardEffect>,
    ) {
        self.learn_requested_at = cx.now;
        self.followers.retain(|follower| follower.in_quorum || learners.replicas.contains(&follower.replica));
        for replica in learners.replicas.iter().filter(|replica| replica.node != cx.me.node) {
            if self.followers.iter().any(|follower| follower.replica == *replica) {
                continue;
            }
            let mut follower = Follower::new(*replica, false, log.tail().position.next(), cx.now);
            follower.probe(cx.now, self.shard, self.commit, log, out);
            self.followers.push(follower);
        }
        self.learning = Some(learners);
        self.check_learners(cx, log, local_durable, out);
        if self.learning.is_some() {
            out.push(ShardEffect::CatchingUp(self.shard.epoch, self.progress(log)));
        }
    }

    fn progress(&self, log: &LogIndex) -> LearnProgress {
        let learners = || self.followers.iter().filter(|follower| !follower.in_quorum);
        let transfers = || learners().filter_map(|follower| follower.transfer);
        LearnProgress {
            sent_bytes: transfers().map(|transfer| transfer.sent_bytes).sum(),
            total_bytes: transfers().map(|transfer| transfer.total_bytes).sum(),
            reached: learners().map(|follower| follower.acked).min().unwrap_or_default(),
            tail: log.tail().position,
        }
    }

    fn check_learners<R: Rules>(
        &mut self,
        cx: &StepContext<R>,
        log: &LogIndex,
        local_durable: Position,
        out: &mut Vec<ShardEffect>,
    ) {
        let Some(learners) = &self.learning else { return };
        let is_caught_up = |replica: &&Replica| {
            let position = match replica.node == cx.me.node {
                true => local_durable,
                false => self
                    .followers
                    .iter()
                    .find(|follower| follower.replica == **replica)
                    .map_or(Position(0), |follower| follower.acked),
            };
            position > Position(0) && position.0 + CAUGHT_UP_LAG_MAX >= log.tail().position.0
        };
        let owner = learners
            .replicas
            .iter()
            .filter(|replica| replica.node == learners.owner)
            .any(|owner| is_caught_up(&owner));
        let enough =
            learners.replicas.iter().filter(is_caught_up).count() >= write_quorum(learners.replicas.len());
        // All new replicas must have caught up too, because the old ones delete their data when the change is
        // committed.
        let new_followers = self.followers.iter().filter(|follower| !follower.in_quorum);
        let new_followers = new_followers.filter(|follower| learners.replicas.contains(&follower.replica));
        if owner
            && enough
            && new_followers.map(|follower| &follower.replica).all(|replica| is_caught_up(&replica))
        {
            self.learning = None;
            out.push(ShardEffect::CaughtUp(self.shard.epoch));
        }
    }

    /// Returns the position after which the log must retain all entries, because a replica is receiving them
    /// and would otherwise need a snapshot. Returns `None` if there is no such replica.
    pub fn retain_after(&self, log: &LogIndex, retention: RetentionCutoff) -> Option<Position> {
        let tail = log.tail().position;
        self.followers.iter().filter_map(|follower| follower.retain_after(tail, retention)).min()
    }

    /// Returns the nodes whose replicas lack entries and have not replied for a long time, with the number of
    /// missing entries.
    pub fn lagging(&self, log: &LogIndex) -> impl Iterator<Item = (NodeId, u64)> {
        let tail = log.tail().position;
        let is_lagging = move |follower: &&Follower| follower.in_quorum && follower.is_lagging(tail);
        let lag_of = move |follower: &Follower| tail.0.saturating_sub(follower.acked.0);
        self.followers
            .iter()
            .filter(is_lagging)
            .map(move |follower| (follower.replica.node, lag_of(follower)))
    }

    /// Whether calls may run in this epoch, as far as the owner knows. The caller must check the lease.
    pub fn is_serving(&self) -> bool {
        self.stage == OwnerStage::Serving
    }

    /// Asserts the owner's invariants in debug builds.
    pub(super) fn check_invariants<R: Rules>(&self, rules: R, log: &LogIndex) {
        debug_assert!(self.is_serving() || self.commit == Position(0), "committed before serving: {self:?}");
        for follower in &self.followers {
            debug_assert!(follower.acked < follower.next, "acknowledged entries would be resent: {self:?}");
            debug_assert!(follower.sent_commit <= self.commit, "the commit position decreased: {self:?}");
        }
        // The log never shrinks after the barrier, unless a disabled rule lets another epoch write to it.
        let tail = log.tail().position;
        debug_assert!(
            self.barrier.max(self.commit) <= tail || rules.any_disabled(),
            "the barrier or the commit position is after the tail {tail:?}: {self:?}"
        );
        debug_assert!(
            self.followers.iter().all(|follower| follower.acked <= tail) || rules.any_disabled(),
            "a follower has acknowledged entries after the tail {tail:?}: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::DiskId;
    use crate::protocol::record::WriteSeq;
    use crate::protocol::rules::AllRules;
    use crate::protocol::timing::Timing;

    const SHARD: ShardEpoch = ShardEpoch { shard: ShardId(1), epoch: Epoch(5) };

    fn replica(node: u64) -> Replica {
        Replica { node: NodeId(node), disk: DiskId(node) }
    }

    fn context(now: Time) -> StepContext<AllRules> {
        StepContext { me: replica(1), rules: AllRules, now, seq: WriteSeq(1), timing: Timing::DEFAULT }
    }

    /// Returns the first and last position in the only message that was sent.
    fn sent(out: &[ShardEffect]) -> (u64, u64) {
        match out {
            [ShardEffect::Append(_, range)] => (range.previous.position.0 + 1, range.last.0),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn unresponsive_replica_is_probed_before_resend() {
        let mut log = LogIndex::default();
        for _ in 0..3 {
            log.push(SHARD.epoch);
        }
        let (replicas, mut out) = ([replica(1), replica(2)], Vec::new());
        let mut owner =
            OwnerCore::recovered(&context(Time(0)), SHARD, Position(1), &replicas, &log, &mut out);
        assert_eq!(sent(&out), (1, 3));
        let late_context = context(Time(0) + Timing::DEFAULT.resend);
        out.clear();
        owner.tick(&late_context, &log, &mut out);
        assert_eq!(sent(&out), (4, 3), "the probe is empty, because the entries may only be delayed");
        out.clear();
        owner.handle_append_reply(
            &late_context,
            replica(2),
            AppendResult::Mismatch(LogIndex::default()),
            &log,
            &mut out,
        );
        assert_eq!(sent(&out), (1, 3), "lost entries are resent");
    }
}
