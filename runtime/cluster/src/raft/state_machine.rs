//! The Raft state machine. Applies entries to the control state and notifies the shells of changes.
//!
//! The state is held in memory, and is made durable by the log and the newest snapshot. After a restart,
//! openraft applies the log from the snapshot up to the last index known to be committed.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use shardloom_sharding::ids::{NodeId, ShardId, Term};
use tokio::sync::mpsc;

use super::applied::{AppliedEvent, AppliedState, SharedAppliedState};
use super::config::{Entry, LogId, Membership, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use super::log_store::storage_error;
use super::snapshots::{SnapshotError, SnapshotStore};
use crate::blocking::blocking;
use crate::formats::{FormatMark, OutdatedSignal};
use shardloom_control::{ControlOutcome, ControlReply, ControlState, Event};

/// This node's Raft instance.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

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
fn changed_voters(before: &Membership, now: &Membership) -> Option<Vec<NodeId>> {
    let complete = now.get_joint_config().len() == 1;
    let is_different = before.get_joint_config() != now.get_joint_config();
    (complete && is_different).then(|| now.voter_ids().collect())
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.applied.read();
        Ok((state.last, state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let entries: Vec<EntryResponder<TypeConfig>> = entries.try_collect().await?;
        let mut changed_shards = Vec::new();
        let (replies, index, newest_proposal, level) = self.applied.write(|state| {
            let replies: Vec<_> = entries
                .into_iter()
                .map(|(entry, responder)| (responder, Self::apply_entry(state, entry, &mut changed_shards)))
                .collect();
            (replies, state.last.map_or(0, |id| id.index), state.newest_proposal(), state.level())
        });
        // Record the level before publishing it, so that nothing at that level is written to this disk first.
        self.mark.record(level).map_err(storage_error)?;
        changed_shards.sort_unstable();
        changed_shards.dedup();
        self.notify_shell(AppliedEvent { index, newest_proposal, changed: changed_shards, replaced: false })
            .await;
        self.applied.publish_index(index);
        // Respond last, because the shell expects an entry's event before the result of its write.
        for (responder, reply) in replies {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { state: Arc::new(self.applied.read().clone()), snapshots: self.snapshots.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        let (decode_result, snapshot) = blocking(move || (SnapshotStore::decode(&snapshot), snapshot)).await;
        let mut state = decode_result.map_err(|error| {
            if let SnapshotError::Newer(newer) = &error {
                self.outdated.set(newer.clone());
            }
            storage_error(error)
        })?;
        self.mark.record(state.level()).map_err(storage_error)?;
        state.membership = meta.last_membership.clone();
        let index = state.last.map_or(0, |id| id.index);
        persist_snapshot(&self.snapshots, snapshot, index).await?;
        let newest_proposal = state.newest_proposal();
        self.applied.replace(state);
        self.notify_shell(AppliedEvent { index, newest_proposal, changed: Vec::new(), replaced: true }).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.snapshots.clone();
        blocking(move || {
            let Some(bytes) = snapshots.read().map_err(storage_error)? else { return Ok(None) };
            let state = SnapshotStore::decode(&bytes).map_err(storage_error)?;
            Ok(Some(Snapshot { meta: meta_of(&state), snapshot: bytes }))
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
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let state = self.state.clone();
        let bytes = blocking(move || SnapshotStore::encode(&state)).await.map_err(storage_error)?;
        let bytes =
            persist_snapshot(&self.snapshots, bytes, self.state.last.map_or(0, |id| id.index)).await?;
        Ok(Snapshot { meta: meta_of(&self.state), snapshot: bytes })
    }
}

/// Writes a snapshot that covers the log up to `index`, and returns its bytes. A large one takes seconds, so
/// it must not block the threads that send heartbeats.
async fn persist_snapshot(snapshots: &Arc<SnapshotStore>, bytes: Vec<u8>, index: u64) -> io::Result<Vec<u8>> {
    snapshots.wait_for_space(bytes.len()).await.map_err(storage_error)?;
    let store = snapshots.clone();
    blocking(move || store.save_if_newer(&bytes, index).map(|()| bytes)).await.map_err(storage_error)
}

fn meta_of(state: &AppliedState) -> SnapshotMeta {
    SnapshotMeta { last_log_id: state.last, last_membership: state.membership.clone() }
}
