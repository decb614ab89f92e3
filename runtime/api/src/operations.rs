//! Multi-step admin operations: backups, restores and conversions to objects. They need format level 10.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::string_enum;

const PATH: &str = "/v1/admin/operations";

/// Lists operations. Only admins see their `token`, `directory` and `options`.
pub const LIST: Endpoint<(), (), OperationList> =
    Endpoint::new(Verb::Get, PATH, Reader, Cluster, "List running and recently ended operations");

/// Starts a backup or a conversion. A restore starts with `POST /v1/admin/restore`.
pub const START: Endpoint<(), StartOperation, AdminOperation> =
    Endpoint::new(Verb::Post, PATH, Admin, Cluster, "Start a backup, or a conversion to objects");

/// Completes a backup.
pub const COMPLETE: Endpoint<(), (), Completed> = Endpoint::new(
    Verb::Post,
    "/v1/admin/operations/{id}/complete",
    Admin,
    Cluster,
    "Complete a backup; fails if state was deleted or restored since it started",
);

/// Records that a backup is stored. The client must have seen its operation running after its last read.
pub const COMMIT: Endpoint<(), StoredBackup, Completed> = Endpoint::new(
    Verb::Post,
    "/v1/admin/operations/{id}/commit",
    Admin,
    Cluster,
    "Record that a backup is stored",
);
/// Aborts an operation.
pub const ABORT: Endpoint<(), (), Aborted> =
    Endpoint::new(Verb::Delete, "/v1/admin/operations/{id}", Admin, Cluster, "Abort an operation");

string_enum! {
    /// The type of an operation.
    OperationType {
        /// `shardloom backup`.
        Backup = "backup",
        /// `shardloom restore`, of the cluster or of some workloads.
        Restore = "restore",
        /// `shardloom to-objects`.
        ToObjects = "to-objects",
        /// `shardloom reshard`.
        Reshard = "reshard",
    }
}

string_enum! {
    /// Whether an operation is running, or why it ended.
    OperationState {
        /// The operation has not ended. Its client may have been interrupted.
        Running = "running",
        /// The last step was applied.
        Completed = "completed",
        /// An operator or the operation's client aborted it.
        Aborted = "aborted",
        /// State was deleted or restored, or a shard function was replaced, while the backup ran.
        Superseded = "superseded",
        /// The backup's client stopped renewing it.
        Expired = "expired",
    }
}

/// The operations known to a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OperationList {
    /// The Raft log index at which the list was read.
    pub index: Option<u64>,
    /// The running operations, oldest first, followed by the ended ones, newest first.
    pub operations: Vec<AdminOperation>,
}

/// A multi-step admin operation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AdminOperation {
    /// The operation's ID, type and locks.
    #[serde(flatten)]
    pub summary: OperationSummary,
    /// Whether the operation is running, or why it ended.
    pub state: OperationState,
    /// The Raft log index at which the operation ended.
    pub ended_at: Option<u64>,
    /// Whether the operation has started to write its workloads' new state.
    pub replaces_state: bool,
    /// Whether the new state is written beside the previous state, to which an abort returns.
    pub is_staged: bool,
    /// For a restore, the SHA-256 digest of the backup's manifest.
    pub backup: Option<String>,
    /// For a conversion, the token of the request that started it.
    pub token: Option<u64>,
    /// The backup directory on the client's machine. Older clients do not report it.
    pub directory: Option<String>,
    /// The command-line options needed to resume the operation.
    pub options: Vec<String>,
}

/// The fields of an operation that are visible to the `reader` role.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OperationSummary {
    /// The operation ID, which is the index of its first Raft log entry.
    pub id: u64,
    /// The operation type.
    pub kind: OperationType,
    /// The locked workloads. Empty for a backup, which locks none, and for a full restore, which locks all.
    pub workloads: Vec<String>,
}

/// The command that starts an operation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Invocation {
    /// The `index` from the operation list, which the client must read first. The operation is rejected if a
    /// workload that it locks has changed since that index.
    pub since: u64,
    /// The absolute path of the backup directory.
    #[serde(default)]
    pub directory: Option<String>,
    /// The command-line options needed to resume the operation.
    #[serde(default)]
    pub options: Vec<String>,
}

/// A request to start an operation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartOperation {
    /// `backup` or `to-objects`.
    pub kind: OperationType,
    /// A random number. A retry with the same token returns the same operation.
    pub token: u64,
    /// For `to-objects`, the workload to undeploy and convert.
    #[serde(default)]
    pub workload: Option<String>,
    /// The command that starts the operation.
    pub invocation: Invocation,
}

/// A backup that its client has stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StoredBackup {
    /// Whether the backup lacks unavailable shards, or holds only one application.
    pub partial: bool,
}

/// The reply to a completed backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CompletedOperation")]
pub struct Completed {}

/// The reply to an abort.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "AbortedOperation")]
pub struct Aborted {
    /// The number of restored rows that were removed.
    pub rows_deleted: u64,
}

impl AdminOperation {
    /// Returns whether an abort leaves the workloads without state. This is so for a restore into an empty
    /// cluster, and for an operation that release 0.2.0 has started.
    pub fn abort_deletes_state(&self) -> bool {
        self.replaces_state && !self.is_staged
    }
}

impl OperationList {
    pub fn running(&self) -> impl Iterator<Item = &AdminOperation> {
        self.operations.iter().filter(|operation| operation.state == OperationState::Running)
    }

    pub fn get(&self, id: u64) -> Option<&AdminOperation> {
        self.operations.iter().find(|operation| operation.summary.id == id)
    }
}
