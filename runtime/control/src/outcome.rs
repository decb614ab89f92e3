//! The outcome of applying a control log entry.

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use crate::access::AccessError;
use crate::admin_operations::OperationError;
use crate::exclusions::{LabelsError, QuarantineError};
use crate::level::FormatLevel;
use crate::restores::RestoreError;

/// The reason why an entry had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ControlRejection {
    #[error("the cluster already exists")]
    AlreadyFounded,
    #[error("the cluster has not been bootstrapped yet")]
    NotFounded,
    /// The join token was never created, has been used, or has expired.
    #[error(
        "the join token is unknown, already used or expired: create a new one with `shardloom token create`"
    )]
    UnknownToken,
    #[error("a node with id {node} is already a member: give the new node its own data directory")]
    DuplicateNode { node: NodeId },
    #[error("no node {node} in this cluster: list nodes with `shardloom nodes`")]
    UnknownNode { node: NodeId },
    /// Removing the node would orphan data.
    #[error(
        "node {node} still holds {shards} shards: drain it first (`shardloom node drain {node}`). Use \
         --force only if its disk is permanently lost, because data with no other replica will be lost"
    )]
    HoldsData {
        node: NodeId,
        /// The number of shards that have a replica on the node.
        shards: u32,
    },
    #[error("no workload {name:?}: list workloads with `shardloom workloads`")]
    UnknownWorkload { name: String },
    /// The workload's running versions were changed concurrently.
    #[error("workload {name:?} was changed concurrently and is now at version {version}: try again")]
    DeployConflict {
        name: String,
        /// The workload's current version.
        version: u64,
    },
    /// The weigher was replaced in the meantime.
    #[error("the weigher was replaced concurrently")]
    WeigherReplaced,
    /// The entry cannot be decoded or is invalid.
    #[error("malformed Raft log entry: {reason}")]
    Malformed { reason: String },
    /// The value is invalid for the setting.
    #[error("{reason}")]
    BadSetting {
        /// Names the setting and its valid values.
        reason: String,
    },
    /// An API token cannot be created or revoked.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The requested version change is not allowed.
    #[error("{reason}")]
    Version {
        /// The cause, and how to fix it.
        reason: String,
    },
    /// A note recorded a rejected action.
    #[error("{reason}")]
    Noted { reason: String },
    /// The cluster has not reached the format level that the command requires.
    #[error("this feature requires format {needs}, but the cluster is at {active}: upgrade all nodes first")]
    LevelAhead {
        /// The required level.
        needs: FormatLevel,
        /// The cluster's level.
        active: FormatLevel,
    },
    /// The cluster is already at or above the requested format level.
    #[error("the cluster is already at format {active}")]
    AlreadyAt {
        /// The cluster's level.
        active: FormatLevel,
    },
    /// A member has not proven that its build reads the level.
    #[error("node {node} has not confirmed that it supports format {level}")]
    NotProven { node: NodeId, level: FormatLevel },
    /// A node's build is too old for the node to be a member.
    #[error(
        "node {node} supports formats up to {reads}, but the cluster is at {active}: upgrade the node's \
         binary"
    )]
    OldBuild {
        node: NodeId,
        /// The newest level that the node's build reads.
        reads: FormatLevel,
        /// The cluster's level.
        active: FormatLevel,
    },
    /// A rotation step is invalid, or a certificate rotation in progress blocks the command.
    #[error("{reason}")]
    Rotation {
        /// The cause, and how to fix it.
        reason: String,
    },
    /// A node cannot be quarantined or released.
    #[error(transparent)]
    Quarantine(#[from] QuarantineError),
    /// A workload may not require these labels.
    #[error(transparent)]
    Labels(#[from] LabelsError),
    /// A restore step was rejected, or a deploy must wait for a restore.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The node is waiting for an operator to add it, so it holds nothing.
    #[error(
        "node {node} is waiting for approval to join, so there is nothing to drain: approve it with \
         `shardloom node add {node}`, or reject it with `shardloom node remove {node}`"
    )]
    NotAdded { node: NodeId },
    /// Every other member is draining or pending.
    #[error(
        "node {node} is the last active member: join another node, or activate a pending or draining node \
         with `shardloom node add`, then try again"
    )]
    NobodyElse { node: NodeId },
    /// Shards are being moved to the node, and no other node would hold them.
    #[error(
        "{shards} shards are being moved to node {node} and would be lost if it were removed: try again in \
         a few seconds"
    )]
    ShardsComing {
        node: NodeId,
        /// The number of such shards.
        shards: u32,
    },
    /// A call wrote to a workload whose keys were about to be mapped to other shards.
    #[error(
        "cannot move the keys of {name} to other shards because of a concurrent write: nothing was changed. \
         Try again"
    )]
    KeysStay {
        /// The workload.
        name: String,
    },
    /// Another decision about the member was made in the meantime.
    #[error(
        "the status of node {node} was changed concurrently: check it with `shardloom nodes`, and try again \
         if needed"
    )]
    DecidedSince { node: NodeId },
    /// The requested change of secrets is not allowed.
    #[error("{reason}")]
    Secrets { reason: String },
    /// The entry conflicts with an admin operation, or is a stale step of one.
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// The reply that the writer of an entry receives once the entry is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlReply {
    /// The entry's index in the control log.
    pub index: u64,
    /// The result. For a deploy or another version change, it includes the resulting version.
    pub outcome: Result<ControlOutcome, ControlRejection>,
}

/// The effect of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlOutcome {
    /// The entry took effect.
    Done,
    /// The workload now runs this version, on all shards or as a canary on some.
    Deployed {
        /// Starts at 1 for each workload name.
        version: u64,
    },
    /// The application now runs this release, on all shards or as a canary on some.
    Released { release: u64 },
}
