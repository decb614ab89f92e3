//! The Raft state machine. Applies entries to the control state and notifies the shells of changes.
//!
//! The state is held in memory, and is made durable by the log and the newest snapshot. After a restart,
//! openraft applies the log from the snapshot up to the last index known to be committed.

use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{
    EmptyNode, EntryPayload, Membership, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageError, StorageIOError, StoredMembership,
};
use shardloom_sharding::ids::{NodeId, ShardId, Term};
use tokio::sync::mpsc;

use super::applied::{AppliedEvent, AppliedState, SharedAppliedState};
use super::config::{Entry, LogId, TypeConfig};
use super::snapshots::{SnapshotError, SnapshotStore};
use crate::blocking::blocking;
use crate::formats::{FormatMark, OutdatedSignal};
use shardloom_control::{ControlOutcome, ControlReply, ControlState, Event};

/// openraft's state machine, backed by [`SharedAppliedState`].
#[derive(Debug)]
pub struct StateMachine {
    applied: Arc<SharedAppliedState>,
    snapshots: Arc<SnapshotStore>,
    events: mpsc::Sender<AppliedEvent>,
    mark: FormatMark,
    outdated: Arc<OutdatedSignal>,
}

impl StateMachine {
    /// Starts from the newest snapshot in `snapshots`, or from an empty state. Fails if the snapshot is
    /// damaged or has a newer format.
    ///
    /// Applied batches are sent on `events`, which is bounded, so a slow shell applies backpressure. The
    /// highest format level is recorded in `mark`, and data from a newer build is reported to
    /// `outdated_signal`.
    pub fn open(
        snapshots: Arc<SnapshotStore>,
        events: mpsc::Sender<AppliedEvent>,
        mark: FormatMark,
        outdated_signal: Arc<OutdatedSignal>,
    ) -> Result<StateMachine, crate::ClusterError> {
        let state = snapshots.load()?.unwrap_or_default();
        mark.record(state.level())?;
        snapshots.mark_covered(state.last.map_or(0, |id| id.index));
        Ok(StateMachine {
            applied: Arc::new(SharedAppliedState::new(state)),
            snapshots,
            events,
            mark,
            outdated: outdated_signal,
        })
    }

    pub fn applied(&self) -> Arc<SharedAppliedState> {
        self.applied.clone()
    }

    pub(crate) fn apply_entry(
        state: &mut AppliedState,
        entry: Entry,
        changed_shards: &mut Vec<ShardId>,
    ) -> ControlReply {
        let term = Term(entry.log_id.leader_id.term);
        let index = entry.log_id.index;
        state.last = Some(entry.log_id);
        let outcome = match entry.payload {
            // The first entry of a term.
            EntryPayload::Blank => {
                let leader = entry.log_id.leader_id.node_id;
                Self::record_event(state, index, Event::LeaderChanged { leader, term });
                Ok(ControlOutcome::Done)
            }
            EntryPayload::Membership(membership) => {
                if let Some(voters) = changed_voters(state.membership.membership(), &membership) {
                    Self::record_event(state, index, Event::VotersChanged { voters });
                }
                state.membership = StoredMembership::new(Some(entry.log_id), membership);
                Ok(ControlOutcome::Done)
            }
            EntryPayload::Normal(command) => {
                let (outcome, shards) = ControlState::apply(&mut state.control, index, term, command);
                changed_shards.extend(shards);
                outcome
            }
        };
        ControlReply { index, outcome }
    }

    fn record_event(state: &mut AppliedState, index: u64, event: Event) {
        if let Some(control) = &mut state.control {
            control.record_event(index, event);
        }
    }

    async fn notify_shell(&self, event: AppliedEvent) {
        // The shell is gone only when the node is shutting down.
        let _ = self.events.send(event).await;
    }
}

/// Returns the new voters once a change is complete. A change first passes through joint consensus.
fn changed_voters(
    before: &Membership<NodeId, EmptyNode>,
    now: &Membership<NodeId, EmptyNode>,
) -> Option<Vec<NodeId>> {
    let complete = now.get_joint_config().len() == 1;
    let is_different = before.get_joint_config() != now.get_joint_config();
    (complete && is_different).then(|| now.voter_ids().collect())
}

type StateMachineResult<T> = Result<T, StorageError<NodeId>>;

fn write_error(error: impl std::error::Error + 'static) -> StorageError<NodeId> {
    StorageIOError::write_snapshot(None, openraft::AnyError::new(&error)).into()
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> StateMachineResult<(Option<LogId>, StoredMembership<NodeId, EmptyNode>)> {
        let state = self.applied.read();
        Ok((state.last, state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> StateMachineResult<Vec<ControlReply>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut changed_shards = Vec::new();
        let (replies, index, newest_proposal, level) = self.applied.write(|state| {
            let replies: Vec<ControlReply> = entries
                .into_iter()
                .map(|entry| Self::apply_entry(state, entry, &mut changed_shards))
                .collect();
            (replies, state.last.map_or(0, |id| id.index), state.newest_proposal(), state.level())
        });
        // Record the level before publishing it, so that nothing at that level is written to this disk first.
        self.mark.record(level).map_err(write_error)?;
        changed_shards.sort_unstable();
        changed_shards.dedup();
        self.notify_shell(AppliedEvent { index, newest_proposal, changed: changed_shards, replaced: false })
            .await;
        self.applied.publish_index(index);
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { state: Arc::new(self.applied.read().clone()), snapshots: self.snapshots.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> StateMachineResult<Box<Vec<u8>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<NodeId, EmptyNode>,
        snapshot: Box<Vec<u8>>,
    ) -> StateMachineResult<()> {
        let (decode_result, snapshot) = blocking(move || (SnapshotStore::decode(&snapshot), *snapshot)).await;
        let mut state = decode_result.map_err(|error| {
            if let SnapshotError::Newer(newer) = &error {
                self.outdated.set(newer.clone());
            }
            write_error(error)
        })?;
        self.mark.record(state.level()).map_err(write_error)?;
        state.membership = meta.last_membership.clone();
        let index = state.last.map_or(0, |id| id.index);
        persist_snapshot(&self.snapshots, snapshot, index).await?;
        let newest_proposal = state.newest_proposal();
        self.applied.replace(state);
        self.notify_shell(AppliedEvent { index, newest_proposal, changed: Vec::new(), replaced: true }).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> StateMachineResult<Option<Snapshot<TypeConfig>>> {
        let snapshots = self.snapshots.clone();
        blocking(move || {
            let Some(bytes) = snapshots.read().map_err(write_error)? else { return Ok(None) };
            let state = SnapshotStore::decode(&bytes).map_err(write_error)?;
            Ok(Some(Snapshot { meta: meta_of(&state), snapshot: Box::new(bytes) }))
        })
        .await
    }
}

/// Snapshots a copy of the state, while the state machine continues.
#[derive(Debug)]
pub struct SnapshotBuilder {
    state: Arc<AppliedState>,
    snapshots: Arc<SnapshotStore>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> StateMachineResult<Snapshot<TypeConfig>> {
        let state = self.state.clone();
        let bytes = blocking(move || SnapshotStore::encode(&state)).await.map_err(write_error)?;
        let bytes =
            persist_snapshot(&self.snapshots, bytes, self.state.last.map_or(0, |id| id.index)).await?;
        Ok(Snapshot { meta: meta_of(&self.state), snapshot: Box::new(bytes) })
    }
}

/// Writes a snapshot that covers the log up to `index`, and returns its bytes. A large one takes seconds, so
/// it must not block the threads that send heartbeats.
async fn persist_snapshot(
    snapshots: &Arc<SnapshotStore>,
    bytes: Vec<u8>,
    index: u64,
) -> StateMachineResult<Vec<u8>> {
    let store = snapshots.clone();
    let save_result = match snapshots.wait_for_space(bytes.len()).await {
        Ok(()) => blocking(move || store.save_if_newer(&bytes, index).map(|()| bytes)).await,
        Err(error) => Err(error),
    };
    match &save_result {
        Ok(_) => snapshots.mark_covered(index),
        Err(_) => snapshots.mark_failed(),
    }
    save_result.map_err(write_error)
}

fn meta_of(state: &AppliedState) -> SnapshotMeta<NodeId, EmptyNode> {
    let log_position =
        state.last.map_or_else(|| "empty".into(), |id| format!("{}-{}", id.leader_id.term, id.index));
    SnapshotMeta {
        last_log_id: state.last,
        last_membership: state.membership.clone(),
        snapshot_id: log_position,
    }
}
