//! Connects the protocol to the shard states: submits batches, and opens a shard's state before it is served.

use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::node::NodeEvent;
use shardloom_sharding::protocol::record::SnapshotId;
use tokio::task::JoinError;

use super::Shell;
use crate::ClusterError;
use crate::shards::state::{Compaction, ReplayedState, StateCopy, StateError, StateEvent, Submission};

/// The number of states opened per blocking task. Earlier groups are served while later ones are still
/// opening.
const OPEN_GROUP_SIZE: usize = 64;
/// The size of the batches in one event, which become one submission and one message. A larger batch has its
/// own event.
const EVENT_BYTES_MAX: usize = 1 << 20;

/// A shard that waits to be served.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingOpen {
    at: ShardEpoch,
    /// The end of its log.
    last: Position,
    /// The protocol serves a shard that it knows to be damaged only after an operator's repair.
    accepts_loss: bool,
}

/// The results of opening one group of states.
pub(super) type OpenResults = Vec<(ShardEpoch, Result<ReplayedState, StateError>)>;

impl Shell {
    /// Passes batches to the core in one event, or in several if they are large.
    pub(super) fn on_batches(&mut self, submissions: Vec<Submission>) {
        if !self.has_space_for(&submissions) {
            return self.discard_batches(submissions);
        }
        let (mut batches, mut bytes) = (Vec::new(), 0);
        for Submission { at, batch } in submissions {
            if bytes > 0 && bytes + batch.len() > EVENT_BYTES_MAX {
                self.node_step(NodeEvent::Batches { batches: std::mem::take(&mut batches) });
                bytes = 0;
            }
            bytes += batch.len();
            batches.push((at, batch));
        }
        if !batches.is_empty() {
            self.node_step(NodeEvent::Batches { batches });
        }
    }

    /// Handles a batch from a stale epoch. The state that sequenced it is already gone.
    pub(super) fn on_batch_rejected(&self, at: ShardEpoch) {
        tracing::debug!(shard = %at.shard, epoch = %at.epoch, "rejected a batch from a stale epoch");
    }

    /// Discards a received snapshot.
    pub(super) fn discard_snapshot(&self, snapshot: SnapshotId) {
        let copy = StateCopy::from_snapshot_id(snapshot);
        self.parts.state.db.forget_snapshot(copy);
        self.parts.state.unflushed.delete([copy]);
    }

    pub(super) fn on_state_event(&mut self, event: StateEvent) {
        match event {
            StateEvent::Compact(compactions) => {
                for Compaction { copy, upto, beyond } in compactions {
                    // A flush of a different state copy says nothing about the current log.
                    if self.parts.state.db.current(copy.shard).copy == copy {
                        self.node_step(NodeEvent::Compact { shard: copy.shard, upto, retention: beyond });
                    }
                }
            }
            StateEvent::Damaged(copy) => {
                self.damaged_copies.push(copy);
                self.report_damage();
            }
            StateEvent::Arrived { from, at, base, snapshot } => {
                self.node_step(NodeEvent::SnapshotArrived { from, shard: at, base, snapshot });
            }
            StateEvent::Sent { to, at, transfer } => {
                self.node_step(NodeEvent::SnapshotSent { to, shard: at, transfer });
            }
        }
    }

    /// Reports damaged copies to the core, which accepts events only once there is a control state.
    pub(super) fn report_damage(&mut self) {
        if self.damaged_copies.is_empty() || self.parts.applied.read().control.is_none() {
            return;
        }
        for copy in std::mem::take(&mut self.damaged_copies) {
            if self.parts.state.db.mark_damaged(copy) {
                tracing::error!(
                    shard = %copy.shard,
                    "shard state on this disk is damaged; fetching it from another replica, if there is one"
                );
                self.node_step(NodeEvent::StateDamaged { shard: copy.shard });
            }
        }
    }

    /// Queues a shard to be served once its state is open.
    pub(super) fn begin_serving(&mut self, shard_epoch: ShardEpoch) {
        // The core may have moved on, in which case it has issued or will issue `NotServing` for the shard.
        if self.parts.node.serving(shard_epoch.shard) == Some(shard_epoch.epoch)
            && let Some(core) = self.parts.node.shard_core(shard_epoch.shard)
        {
            let accepts_loss = self.parts.state.db.is_damaged(shard_epoch.shard);
            self.to_open.push(PendingOpen {
                at: shard_epoch,
                last: core.replica().log().tail().position,
                accepts_loss,
            });
        }
    }

    /// Opens the queued states on blocking threads, because this can be slow and must not delay leases.
    pub(super) fn open_states(&mut self) {
        for part in self.to_open.chunks(OPEN_GROUP_SIZE) {
            let (part, replay) = (part.to_vec(), self.parts.state.replay.clone());
            self.opening.spawn_blocking(move || {
                let open = |PendingOpen { at, last, accepts_loss }| {
                    let accepted = if accepts_loss { replay.accept_loss(at.shard) } else { Ok(()) };
                    (at, accepted.and_then(|()| replay.open(at, last)))
                };
                part.into_iter().map(open).collect()
            });
        }
        self.to_open.clear();
    }

    /// Starts serving the opened states whose shards are still in the same epoch.
    pub(super) fn on_opened(
        &mut self,
        open_results: Result<OpenResults, JoinError>,
    ) -> Result<(), ClusterError> {
        let open_results = open_results.map_err(|error| ClusterError::Raft { reason: error.to_string() })?;
        for (shard_epoch, state) in open_results {
            if self.parts.node.serving(shard_epoch.shard) != Some(shard_epoch.epoch) {
                continue;
            }
            if state.as_ref().is_err_and(StateError::is_damage) {
                let copy = self.parts.state.db.current(shard_epoch.shard).copy;
                // An accepted loss that meets more damage needs another repair.
                self.parts.state.db.mark_damaged(copy);
                self.node_step(NodeEvent::StateDamaged { shard: copy.shard });
                continue;
            }
            let (state, committed) = state?;
            // Register the state first, because the first call looks it up.
            self.parts.state.states.start(state, committed);
            self.parts.serving.start(shard_epoch.shard, shard_epoch.epoch);
        }
        self.parts.serving.notify_changed();
        Ok(())
    }
}
