//! The Raft messages between nodes. They are encoded by position, and a rolling upgrade mixes releases, so
//! their layout must not follow openraft's. `raft.golden` and `level-1.golden` pin the bytes.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::config::{LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote};

/// An RPC between members of the Raft group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftRpc {
    /// Appends entries. An append without entries is a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// Requests a vote.
    Vote { vote: Vote, last_log_id: Option<LogId> },
    /// Installs the complete state.
    Snapshot {
        /// The leader's vote.
        vote: Vote,
        last_log_id: Option<LogId>,
        last_membership: StoredMembership,
        /// The term and index of the last entry. Only release 0.2.0 reads this, for its log messages.
        name: String,
        /// The encoded state.
        data: Bytes,
    },
    /// Requests the applied state as a snapshot, for a member that has lost its own.
    FetchSnapshot,
}

impl RaftRpc {
    pub(crate) fn snapshot(vote: Vote, meta: SnapshotMeta, data: Bytes) -> RaftRpc {
        let SnapshotMeta { last_log_id, last_membership } = meta;
        let name =
            last_log_id.map_or_else(|| "empty".into(), |id| format!("{}-{}", id.leader_id.term, id.index));
        RaftRpc::Snapshot { vote, last_log_id, last_membership, name, data }
    }
}

/// The response to a [`RaftRpc`]. The error text explains why the member could not handle the RPC at all.
pub(crate) type RaftResponse<T> = Result<T, String>;

/// A member's response to [`RaftRpc::Append`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// All entries are on the member's disk.
    Success,
    /// Keeps the positions of the later variants. No release sends it.
    Reserved,
    /// The member lacks the entry that precedes the append.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> AppendResponse {
        match result {
            // A follower accepts an append as a whole or not at all.
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}
