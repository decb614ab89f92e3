//! Starts this node's Raft group, from the log and snapshot on disk up to an applied state.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use shardloom_sharding::ids::NodeId;
use shardloom_store::Wal;
use tokio::sync::mpsc;

use super::ClusterOptions;
use crate::boots::BootTracker;
use crate::control_log::builds::BuildFetcher;
use crate::control_log::limits::Quota;
use crate::control_log::writer::ControlWriter;
use crate::formats::{FormatMark, OutdatedSignal};
use crate::nodes::peers::Peers;
use crate::raft::voting_right::VotingRight;
use crate::raft::{
    AckTracker, AppliedEvent, HeartbeatLedger, LogId, LogStore, Raft, RaftClientFactory, RaftServer,
    SharedAppliedState, SnapshotStore, StateMachine, Vote, WritePause,
};
use crate::{ClusterError, clock};

/// Maximum number of applied batches queued for the shell. A slow shell slows down the state machine.
const EVENTS_MAX: usize = 256;

/// This node's running Raft instance and its components.
pub(super) struct RaftGroup {
    pub(super) raft: Raft,
    pub(super) applied: Arc<SharedAppliedState>,
    pub(super) events: mpsc::Receiver<AppliedEvent>,
    pub(super) peers: Arc<Peers>,
    pub(super) ledger: Arc<HeartbeatLedger>,
    pub(super) acknowledged: Arc<AckTracker>,
    pub(super) pause: WritePause,
    pub(super) boots: Arc<BootTracker>,
    pub(super) builds: Arc<BuildFetcher>,
    pub(super) outdated: Arc<OutdatedSignal>,
    pub(super) quota: Arc<Quota>,
    /// The index of the last control log entry that was on disk at startup.
    pub(super) startup_log_index: u64,
}

impl RaftGroup {
    pub(super) fn writer(&self) -> ControlWriter {
        let (raft, pause) = (self.raft.clone(), self.pause.clone());
        let (applied, builds, ledger) = (self.applied.clone(), self.builds.clone(), self.ledger.clone());
        ControlWriter::new(raft, pause, self.peers.clone(), applied, builds, ledger, self.quota.clone())
    }

    /// Returns the error for a state machine that has stopped.
    pub(super) fn stop_reason(&self) -> ClusterError {
        self.outdated.get().map_or_else(|| ClusterError::raft_stopped(&self.raft), ClusterError::Newer)
    }

    /// Returns the handler for Raft requests from other members.
    pub(super) fn raft_server(
        &self,
        voting_right: Arc<VotingRight>,
        snapshots: Arc<SnapshotStore>,
    ) -> RaftServer {
        let (raft, ledger, outdated_signal) = (self.raft.clone(), self.ledger.clone(), self.outdated.clone());
        RaftServer {
            raft,
            voting_right,
            ledger,
            snapshots,
            outdated: outdated_signal,
            applied: self.applied.clone(),
        }
    }
}

/// Starts this node's Raft instance. Fails if the data on disk is damaged or from a newer build.
pub(super) async fn start_raft_group(
    options: &ClusterOptions,
    node: NodeId,
    wal: &Wal,
    snapshots: &Arc<SnapshotStore>,
    mark: FormatMark,
    peers: Arc<Peers>,
    voting_right: &VotingRight,
) -> Result<RaftGroup, ClusterError> {
    let raft_error = |error: &dyn std::fmt::Display| ClusterError::Raft { reason: error.to_string() };
    let (sender, mut events) = mpsc::channel(EVENTS_MAX);
    let outdated_signal = Arc::new(OutdatedSignal::default());
    let machine = StateMachine::open(snapshots.clone(), sender, mark, outdated_signal.clone())?;
    let applied = machine.applied();
    let ledger = Arc::new(HeartbeatLedger::new(node, clock::now()));
    let ack_tracker = Arc::new(AckTracker::new(applied.clone()));
    let network = RaftClientFactory::new(peers.clone(), ledger.clone(), ack_tracker.clone());
    let mut config = options.raft.config().map_err(|error| raft_error(&error))?;
    let mut log = LogStore::new(wal.clone(), outdated_signal.clone()).with_ledger(ledger.clone());
    let vote = log.read_vote().await.map_err(|error| log.read_failure(&error))?;
    if let Some(vote) = vote {
        ledger.restore_vote(vote.leader_id.term, vote.leader_id.node_id);
    }
    let was_leader = vote.is_some_and(|vote| vote.committed && vote.leader_id.node_id == node);
    config.enable_elect = voting_right.is_held() && !was_leader;
    let initial_log_state = log.get_log_state().await.map_err(|error| log.read_failure(&error))?;
    let startup_log_index = initial_log_state.last_log_id.map_or(0, |last| last.index);
    let mut raft_future = pin!(Raft::new(node, Arc::new(config), network, log, machine));
    let raft = loop {
        tokio::select! {
            raft = &mut raft_future => break raft,
            // Raft applies its whole log first, and would block on a full event channel. The events can be
            // dropped, because the shell starts from the resulting state.
            Some(_) = events.recv() => {}
        }
    };
    let raft =
        raft.map_err(|error| outdated_signal.get().map_or_else(|| raft_error(&error), ClusterError::Newer))?;
    // A sole voter has no successor to wait for, and may need an election to get its control state.
    let voter_count = raft.with_raft_state(|state| state.membership_state.effective().voter_ids().count());
    if voter_count.await.map_err(|error| raft_error(&error))? == 1 && voting_right.is_held() {
        raft.runtime_config().elect(true);
    }
    let boots = Arc::new(BootTracker::new(options.timing.lease));
    let builds = Arc::new(BuildFetcher::new(peers.clone(), applied.clone()));
    let pause = WritePause::default();
    let quota = Arc::new(Quota::new(options.limits, applied.clone()));
    Ok(RaftGroup {
        raft,
        applied,
        events,
        peers,
        ledger,
        acknowledged: ack_tracker,
        pause,
        boots,
        builds,
        outdated: outdated_signal,
        quota,
        startup_log_index,
    })
}

/// Returns the last entry of the Raft log. Fails if that entry is damaged or from a newer build.
pub(super) async fn log_end(wal: &Wal) -> Result<Option<LogId>, ClusterError> {
    let mut log = LogStore::new(wal.clone(), Arc::default());
    Ok(log.get_log_state().await.map_err(|error| log.read_failure(&error))?.last_log_id)
}

/// Makes a readmitted node, which has lost its vote record, follow the leader that readmitted it. The vote is
/// durable when this returns.
pub(super) async fn adopt_vote(wal: &Wal, vote: Vote) -> Result<(), ClusterError> {
    let mut log = LogStore::new(wal.clone(), Arc::default());
    let storage_error = |error: std::io::Error| ClusterError::Raft { reason: error.to_string() };
    let stored_vote = log.read_vote().await.map_err(storage_error)?;
    if stored_vote.is_none_or(|stored_vote| stored_vote < vote) {
        log.save_vote(&vote).await.map_err(storage_error)?;
    }
    Ok(())
}

/// Waits until this node has the control state, and returns the shard count. An operator may have to add a
/// new node first. Fails if this build is too old for the cluster.
pub(super) async fn wait_for_state(
    group: &mut RaftGroup,
    peers: &Peers,
    node: NodeId,
) -> Result<u32, ClusterError> {
    let mut logged = false;
    loop {
        {
            let applied = group.applied.read();
            if let Some(state) = &applied.control {
                let addresses = state.members.values();
                let addresses: BTreeMap<NodeId, String> =
                    addresses.map(|m| (m.node, m.addresses.peer.clone())).collect();
                drop(applied);
                peers.set_members(&addresses);
                let applied = group.applied.read();
                if let Some(state) = &applied.control {
                    return Ok(state.pools.shard_count());
                }
            }
        }
        if !logged {
            tracing::info!(%node,
                "waiting for the Raft log; if the cluster uses --join-policy manual, run `shardloom node add \
                 {node}`. If the round trip to the leader is longer than timings.heartbeat_ms, raise that on all \
                 nodes"
            );
            logged = true;
        }
        // The state machine sends an event for each applied batch. Dropping them is safe, because the shell
        // starts from the whole state.
        let logged = tokio::select! {
            event = group.events.recv() => event,
            newer = group.outdated.wait() => return Err(newer.into()),
        };
        if logged.is_none() {
            return Err(group.stop_reason());
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::storage::RaftLogStorageExt;
    use shardloom_control::ControlCommand;
    use shardloom_control::level::{FormatLevel, LEVEL};
    use shardloom_control::operations::RaiseLevel;
    use shardloom_store::WalOptions;

    use super::*;
    use crate::raft::{Entry, log_id};

    #[tokio::test]
    async fn last_entry_from_newer_build_is_reported_as_such() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, _) = Wal::open(dir.path(), WalOptions::default()).unwrap();
        let raise = RaiseLevel { level: FormatLevel(LEVEL.0 + 1), proven: vec![NodeId(1)] };
        let entry = Entry {
            log_id: log_id(1, NodeId(1), 0),
            payload: EntryPayload::Normal(ControlCommand::RaiseLevel(raise)),
        };
        LogStore::new(wal.clone(), Arc::default()).blocking_append([entry]).await.unwrap();
        let result = log_end(&wal).await;
        assert!(matches!(result, Err(ClusterError::Newer(_))), "{result:?}");
        wal.close().unwrap();
    }

    #[tokio::test]
    async fn adopted_vote_never_goes_back() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, _) = Wal::open(dir.path(), WalOptions::default()).unwrap();
        let (leader, earlier) = (Vote::new_committed(3, NodeId(7)), Vote::new_committed(2, NodeId(8)));
        for vote in [leader, earlier] {
            adopt_vote(&wal, vote).await.unwrap();
            let stored_vote = LogStore::new(wal.clone(), Arc::default()).read_vote().await.unwrap();
            assert_eq!(stored_vote, Some(leader));
        }
        wal.close().unwrap();
    }
}
