//! Tracks each pending proposal from its seals to its commit, shard by shard.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use crate::ids::{Epoch, NodeId, Replica, ShardId};

use super::super::control::{Assignment, ShardControl};
use super::super::messages::ShardEpoch;
use super::super::quorum::{RecoverySource, Seal, choose_source, choose_survivor};
use super::super::rules::Rules;
use super::super::timing::Time;
use super::outbox::LeaderOutbox;

/// One shard's progress from proposal to commit.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) epoch: Epoch,
    /// When this leader first saw the proposal applied. `None` while it has only received seals.
    pub(super) started_at: Option<Time>,
    seals: SmallVec<Seal, 3>,
    /// All live nodes have sealed, or the wait for them has timed out.
    may_recover: bool,
    /// When `Recover` was last sent to the owner.
    recover_sent_at: Option<Time>,
    /// The owner has recovered the shard in its current boot.
    pub(super) confirmed: bool,
    /// The commit is being written.
    pub(super) committing: bool,
}

impl Round {
    fn new(epoch: Epoch) -> Round {
        Round {
            epoch,
            started_at: None,
            seals: SmallVec::new(),
            may_recover: false,
            recover_sent_at: None,
            confirmed: false,
            committing: false,
        }
    }
}

/// All rounds of one leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Rounds {
    rounds: BTreeMap<ShardId, Round>,
    /// Proposals that are still waiting for all live nodes to seal, with their start times and shards.
    awaiting_seals: BTreeMap<Epoch, (Time, Vec<ShardId>)>,
    /// Confirmed shards whose old owner may still be serving.
    pub(super) awaiting_old_owner: BTreeSet<ShardId>,
}

impl Rounds {
    pub(super) fn get(&self, shard: ShardId) -> Option<&Round> {
        self.rounds.get(&shard)
    }

    /// Returns the shard's round if it is for the given epoch.
    pub(super) fn get_mut(&mut self, shard_epoch: ShardEpoch) -> Option<&mut Round> {
        self.rounds.get_mut(&shard_epoch.shard).filter(|round| round.epoch == shard_epoch.epoch)
    }

    /// Updates a shard's round from the applied control state.
    pub(super) fn handle_applied(&mut self, now: Time, control: &ShardControl, shard: ShardId) {
        let Some(Assignment { epoch, .. }) = control.pending(shard) else {
            // Keep a round above the committed epoch: its seals arrived before the proposal was applied here.
            if self.rounds.get(&shard).is_some_and(|round| round.epoch <= control.committed().epoch(shard)) {
                self.rounds.remove(&shard);
            }
            self.awaiting_old_owner.remove(&shard);
            return;
        };
        let round = self.rounds.entry(shard).or_insert_with(|| Round::new(*epoch));
        if round.epoch < *epoch {
            *round = Round::new(*epoch);
            self.awaiting_old_owner.remove(&shard);
        }
        if round.epoch == *epoch && round.started_at.is_none() {
            round.started_at = Some(now);
            self.awaiting_seals.entry(*epoch).or_insert((now, Vec::new())).1.push(shard);
        }
    }

    /// Records a seal, possibly for a proposal that has not been applied here yet.
    pub(super) fn record_seal(&mut self, shard_epoch: ShardEpoch, seal: Seal) {
        let round = self.rounds.entry(shard_epoch.shard).or_insert_with(|| Round::new(shard_epoch.epoch));
        if round.epoch < shard_epoch.epoch {
            *round = Round::new(shard_epoch.epoch);
        }
        if round.epoch == shard_epoch.epoch {
            round.seals.retain(|existing| existing.replica != seal.replica);
            round.seals.push(seal);
        }
    }

    /// Ends the wait for seals wherever `is_over` returns true. Returns the shards that may start recovery.
    pub(super) fn take_recoverable(&mut self, is_over: impl Fn(Epoch, Time) -> bool) -> Vec<ShardId> {
        let finished_waits =
            self.awaiting_seals.extract_if(.., |epoch, (started_at, _)| is_over(*epoch, *started_at));
        let mut shards = Vec::new();
        for (epoch, (_, list)) in finished_waits {
            for shard in list {
                if let Some(round) = self.rounds.get_mut(&shard).filter(|round| round.epoch == epoch) {
                    round.may_recover = true;
                    shards.push(shard);
                }
            }
        }
        shards
    }

    /// Sends the recovery source to the new owner, if there are enough seals and it has not been sent yet.
    pub(super) fn recover<R: Rules>(
        &mut self,
        rules: R,
        now: Time,
        control: &ShardControl,
        shard: ShardId,
        out: &mut LeaderOutbox,
    ) {
        let Some(pending) = control.pending(shard) else { return };
        let shard_epoch = ShardEpoch { shard, epoch: pending.epoch };
        let Some(round) =
            self.get_mut(shard_epoch).filter(|round| round.may_recover && round.recover_sent_at.is_none())
        else {
            return;
        };
        let Some(owner) = pending.owner else { return };
        let committed: SmallVec<Replica, 5> = control.committed().replicas(shard).collect();
        let source = match (choose_source(rules, &committed, &round.seals, owner), control.survivors(shard)) {
            // An operator has accepted the loss of the other replicas, and of any writes that only they have.
            (RecoverySource::NotYet, Some(survivors)) => choose_survivor(&survivors, &round.seals),
            (source, _) => source,
        };
        let source = match source {
            RecoverySource::NotYet => return,
            RecoverySource::Empty => None,
            RecoverySource::Copy(replica) => Some(replica),
        };
        round.recover_sent_at = Some(now);
        out.recover(owner, shard_epoch, source);
    }

    /// Marks overdue `Recover` messages for resending if their owners have not confirmed. Returns the
    /// affected shards.
    pub(super) fn take_overdue(&mut self, is_stale: impl Fn(Time) -> bool) -> Vec<ShardId> {
        let mut shards = Vec::new();
        for (shard, round) in &mut self.rounds {
            if !round.confirmed && round.recover_sent_at.is_some_and(&is_stale) {
                round.recover_sent_at = None;
                shards.push(*shard);
            }
        }
        shards
    }
}

/// Returns the node that must stop serving a shard before the shard is committed to another owner.
pub(super) fn old_owner(control: &ShardControl, shard: ShardId) -> Option<NodeId> {
    control.committed().owner(shard)
}
