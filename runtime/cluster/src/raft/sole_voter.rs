//! Makes a stopped node the only voter of the Raft group, to recover from the permanent loss of a majority of
//! the voters.
//!
//! The node's whole log is applied, committed or not. Entries that only the lost voters had are gone. Those
//! voters may have used indexes that no survivor knows about, and proposal indexes are epochs, which must
//! never repeat. The log therefore resumes far beyond its end: the state becomes a snapshot at that index,
//! and the earlier log is purged. Nodes that return later find a newer term and log, install the snapshot,
//! and vote again once they have caught up.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use shardloom_sharding::ids::NodeId;
use shardloom_store::{DataDir, DataDirError, Db, DiskSpace, SpaceWatermarks, Wal, WalOptions};

use super::applied::AppliedState;
use super::config::{Membership, StoredMembership, Vote, log_id};
use super::log_store::LogStore;
use super::snapshots::SnapshotStore;
use super::state_machine::StateMachine;
use crate::ClusterError;
use crate::formats::{FormatMark, OutdatedSignal};
use crate::nodes::identity::{IdentityStore, LogStatus};

/// How far the log index jumps. More entries than any cluster writes while one of its nodes is away.
const INDEX_GAP: u64 = 1 << 24;
/// How far the term jumps. More than the number of elections in that time.
const TERM_GAP: u64 = 1 << 16;

/// A stopped node, opened to become the only voter.
pub struct StoppedNode {
    _dir: DataDir,
    wal: Wal,
    snapshots: SnapshotStore,
    identity: IdentityStore,
    vote: u64,
    state: AppliedState,
}

/// A stopped node's view of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftSummary {
    pub node: NodeId,
    /// The term of the last entry in the node's control log.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    pub voters: Vec<NodeId>,
    pub members: Vec<NodeId>,
}

fn storage_error(error: std::io::Error) -> ClusterError {
    ClusterError::Raft { reason: error.to_string() }
}

impl StoppedNode {
    /// Opens a data directory and applies its whole control log. Fails if the directory does not belong to a
    /// member or its node is running. Blocks on disk I/O.
    pub async fn open(data: &Path) -> Result<StoppedNode, ClusterError> {
        if !data.join("wal").is_dir() {
            return Err(ClusterError::NoCluster);
        }
        let dir = DataDir::open(data)?;
        FormatMark::open(data)?;
        let (wal, recovery) = Wal::open(&dir.join("wal"), WalOptions::default())?;
        let space = DiskSpace::open(data, SpaceWatermarks::default()).map_err(|source| DataDirError::Io {
            step: "check free disk space for",
            path: data.to_path_buf(),
            source,
        })?;
        let mut identity = IdentityStore::open(&dir, &space)?;
        if identity.start(recovery.disk, recovery.boot)? == LogStatus::Lost {
            return Err(ClusterError::LogsLost {
                why: "its Raft log is not the one that it last used".into(),
            });
        }
        let snapshots = SnapshotStore::new(Db::open(&dir.join("raft.db"), "raft")?, space)?;
        let mut state = snapshots.load()?.unwrap_or_default();
        let outdated_signal = Arc::new(OutdatedSignal::default());
        let storage = |error| outdated_signal.get().map_or_else(|| storage_error(error), ClusterError::Newer);
        let mut log = LogStore::new(wal.clone(), outdated_signal.clone());
        let vote = log.read_vote().await.map_err(storage)?.map_or(0, |vote| vote.leader_id.term);
        if state.last < log.purged().map_err(storage)? {
            return Err(ClusterError::SnapshotLost { why: "the Raft log alone is not enough to rebuild it" });
        }
        let next = state.last.map_or(0, |last| last.index + 1);
        for entry in log.try_get_log_entries(next..).await.map_err(storage)? {
            StateMachine::apply_entry(&mut state, entry, &mut Vec::new());
        }
        if state.control.is_none() {
            return Err(ClusterError::NoCluster);
        }
        Ok(StoppedNode { _dir: dir, wal, snapshots, identity, vote, state })
    }

    /// Returns the node's view of the Raft group.
    pub fn summary(&self) -> RaftSummary {
        let members = self.state.control.iter().flat_map(|control| control.members.keys().copied());
        RaftSummary {
            node: self.identity.node(),
            last_term: self.state.last.map_or(0, |last| last.leader_id.term),
            last_index: self.state.last.map_or(0, |last| last.index),
            voters: self.state.membership.membership().voter_ids().collect(),
            members: members.collect(),
        }
    }

    /// Makes the node the only voter, and returns the index at which its control log resumes. Safe to repeat
    /// after a crash.
    pub async fn become_sole_voter(mut self) -> Result<u64, ClusterError> {
        let (last_term, last_index) =
            self.state.last.map_or((0, 0), |last| (last.leader_id.term, last.index));
        let node = self.identity.node();
        let term = self.vote.max(last_term) + TERM_GAP;
        let log_id = log_id(term, node, last_index + INDEX_GAP);
        let sole_voter = BTreeSet::from([node]);
        self.state.last = Some(log_id);
        self.state.membership = StoredMembership::new(Some(log_id), Membership::from(sole_voter));
        // Save the snapshot first, or the purge would lose the state. A crash after this leaves a snapshot
        // beyond the log, and the log with the gap is then discarded.
        self.snapshots.save(&SnapshotStore::encode(&self.state)?)?;
        let mut log = LogStore::new(self.wal.clone(), Arc::default());
        log.save_vote(&Vote::new(term, node)).await.map_err(storage_error)?;
        log.save_committed(Some(log_id)).await.map_err(storage_error)?;
        log.purge(log_id).await.map_err(storage_error)?;
        self.wal.submit(Vec::new()).await?.durable().await?;
        // No node is left to catch up from, and this node's state has been declared authoritative.
        self.identity.clear_pending_rejoin()?;
        self.wal.close()?;
        Ok(log_id.index)
    }
}
