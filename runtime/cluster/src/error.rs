//! Fatal errors of a node.

use std::net::SocketAddr;
use std::path::PathBuf;

use openraft::rt::WatchReceiver;
use shardloom_sharding::ids::{ClusterId, NodeId};
use shardloom_store::{DataDirError, DbError, EXIT_DAMAGED, EXIT_NEWER_BUILD, WalError};
use shardloom_transport::{IdentityError, TokenError, TransportError};

use crate::formats::{FormatMarkError, NewerBuildError};
use crate::raft::SnapshotError;

/// An error that prevents a node from starting or continuing.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error(transparent)]
    ShardLog(#[from] crate::shards::log_entries::ShardLogError),
    #[error(transparent)]
    State(#[from] crate::shards::state::StateError),
    #[error(transparent)]
    Db(#[from] DbError),
    /// This build is too old for its data or for the cluster.
    #[error(transparent)]
    Newer(#[from] NewerBuildError),
    /// The data directory's format level cannot be read or written.
    #[error(transparent)]
    Mark(#[from] FormatMarkError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The peer port cannot be bound, or TLS failed.
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The identity in `gossip.db` cannot be read.
    #[error("cannot read the node identity in {}: {reason}", path.display())]
    IdentityRecord { path: PathBuf, reason: String },
    /// The logs have entries, but the identity is new.
    #[error(
        "this data directory has logs, but its gossip.db is missing or empty. Put that back, or join as a new node \
         with an empty data directory"
    )]
    IdentityLost,
    /// The identity and the logs come from different disks.
    #[error(
        "{} and the write-ahead log come from different disks: parts of the data directory were replaced. \
         Move the directory away and join as a new node with a new join token",
        path.display()
    )]
    MixedDataDir { path: PathBuf },
    /// The logs are an outdated copy.
    #[error(
        "{0} is an older copy of this node's data directory: its log is missing entries that the node has \
         acknowledged. Start the node with its most recent data directory. If that is lost, move {0}/wal \
         away to rebuild the node from its peers",
        data.display()
    )]
    OldCopy { data: PathBuf },
    /// The logs are lost, and no other node can restore their contents.
    #[error(
        "this node's write-ahead log is missing or damaged, and {why}. If wal/ was moved or renamed to \
         wal.damaged-N and is intact, put it back. Otherwise, data stored only on this node is lost: keep \
         the data directory and restore a backup into a new cluster"
    )]
    LogsLost {
        /// The reason that the cluster cannot restore the logs.
        why: String,
    },
    /// The snapshot that the control log starts from is lost, and no other node can replace it.
    #[error(
        "raft.db is damaged or missing, and {why}. If other nodes have replicas of all shards, move wal/ \
         away and restart this node to rebuild it from them. Otherwise, put an intact raft.db back or \
         restore a backup into a new cluster"
    )]
    SnapshotLost {
        /// The reason that the snapshot cannot be fetched.
        why: &'static str,
    },
    /// The node is not a member, and was not configured to bootstrap or join.
    #[error(
        "this data directory does not belong to a cluster yet: use --bootstrap to create one, or --join ADDR \
         --token TOKEN to join one"
    )]
    NoCluster,
    /// Other nodes expect an existing member at this address.
    #[error(
        "cannot bootstrap: the data directory is new, but other nodes expect node {node} of cluster \
         {cluster} at {address}. A new cluster here would give wrong responses to the existing cluster's \
         clients. Start the node with its original data directory. If that is lost, omit --bootstrap and \
         join with a token from `shardloom token create`. To create a separate cluster, use different ports"
    )]
    AddressInUseByMember {
        address: SocketAddr,
        /// The cluster that expects the member.
        cluster: ClusterId,
        node: NodeId,
    },
    /// The token and the data directory belong to different clusters.
    #[error(
        "this data directory belongs to cluster {ours}, but the token is for cluster {theirs}: use another \
         data directory, or omit --join to start the node in its current cluster"
    )]
    OtherCluster {
        /// The data directory's cluster.
        ours: ClusterId,
        /// The token's cluster.
        theirs: ClusterId,
    },
    /// The join was permanently rejected.
    #[error("the cluster rejected this node: {reason}")]
    JoinRejected { reason: String },
    /// Another process is running with the same identity.
    #[error(
        "node {node} is already running at another address. The local data directory is a copy of that \
         node's directory. Use an empty data directory and join with a new token"
    )]
    DuplicateNode { node: NodeId },
    #[error(
        "node {node} was removed from the cluster: move its data directory away and join with a new token"
    )]
    Removed { node: NodeId },
    #[error("cannot start gossip on {listen}: {reason}")]
    Gossip {
        /// The UDP address.
        listen: SocketAddr,
        reason: String,
    },
    /// openraft rejected its configuration, or has stopped.
    #[error("Raft failed: {reason}")]
    Raft { reason: String },
    #[error("cannot generate random numbers: {0}")]
    Random(String),
}

impl ClusterError {
    /// Describes why Raft is no longer running.
    pub(crate) fn raft_stopped(raft: &crate::raft::Raft) -> ClusterError {
        let fatal = raft.metrics().borrow_watched().running_state.clone().err();
        let reason = fatal.map_or_else(|| "the Raft task has stopped".to_owned(), |fatal| fatal.to_string());
        ClusterError::Raft { reason }
    }

    /// Returns the process exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            ClusterError::Wal(error) => error.exit_code(),
            ClusterError::State(error) => error.exit_code(),
            ClusterError::Db(error) => error.exit_code(),
            ClusterError::DataDir(error) => error.exit_code(),
            ClusterError::Newer(_)
            | ClusterError::Mark(FormatMarkError::Newer(_))
            | ClusterError::Snapshot(SnapshotError::Newer(_)) => EXIT_NEWER_BUILD,
            ClusterError::Mark(FormatMarkError::Disk(error)) => error.exit_code(),
            ClusterError::LogsLost { .. }
            | ClusterError::SnapshotLost { .. }
            | ClusterError::OldCopy { .. }
            | ClusterError::IdentityLost
            | ClusterError::MixedDataDir { .. } => EXIT_DAMAGED,
            _ => 1,
        }
    }
}
