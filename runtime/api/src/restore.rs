//! Restoring a backup. The client sends each workload's metadata, then sends the rows of each shard, verifies
//! them, and finishes the restore.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;
use shardloom_protocol::digest::Digest;

use crate::backup::Kept;
use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::operations::Invocation;
use crate::string_enum::string_enum;

const PATH: &str = "/v1/admin/restore";

/// Returns the status of restores.
pub const SHOW: Endpoint<(), (), Restores> = Endpoint::new(
    Verb::Get,
    PATH,
    Admin,
    Cluster,
    "Get the restore in progress and the last finished restore",
);
/// Starts or resumes a restore.
pub const BEGIN: Endpoint<(), Begin, Restore> =
    Endpoint::new(Verb::Post, PATH, Admin, Cluster, "Start or resume a restore");
/// Aborts the restore.
pub const ABORT: Endpoint<(), (), GivenUp> =
    Endpoint::new(Verb::Delete, PATH, Admin, Cluster, "Abort the restore and delete the restored data");
/// Uploads a workload's metadata from the backup.
pub const PUT_METADATA: Endpoint<Which, Kept, Done> = Endpoint::new(
    Verb::Put,
    "/v1/admin/restore/names/{name}",
    Admin,
    Cluster,
    "Upload a workload's metadata from the backup, unchanged",
);
/// Writes rows into a shard.
pub const ROWS: Endpoint<Which, (), RestoredShard> = Endpoint::new(
    Verb::Post,
    "/v1/admin/restore/shards/{shard}",
    Admin,
    Cluster,
    "Write rows from the backup to a shard",
)
.with_request_content(Content::Bytes("application/octet-stream"));
/// Finishes the restore.
pub const END: Endpoint<Which, (), Done> = Endpoint::new(
    Verb::Post,
    "/v1/admin/restore/end",
    Admin,
    Cluster,
    "Finish the restore and start its workloads, after all rows are written",
);

/// A request to start or resume a restore.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Begin {
    /// The SHA-256 digest of the backup's manifest.
    #[schemars(with = "String")]
    pub backup: Digest,
    /// Restore only these workloads, given as a map from name to backup metadata. Their state is replaced
    /// when the restore finishes. Other workloads keep running.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub only: BTreeMap<String, Kept>,
    /// With `only`, reject the request unless the workloads are undeployed and this was their last version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undeployed_after: Option<u64>,
    /// The command that starts the restore. Without it, the restore is an implicit operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invocation: Option<Invocation>,
    /// The `to-objects` operation that this restore is a step of. `only` names its workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<u64>,
}

/// The target restore.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Which {
    /// The restore ID.
    pub restore: u64,
}

/// The status of restores.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Restores {
    /// The restore in progress, if any.
    pub under_way: Option<Restore>,
    /// The last finished restore, if any.
    pub ended: Option<Restore>,
}

/// A restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Restore {
    /// The restore ID.
    pub restore: u64,
    /// The SHA-256 digest of the backup's manifest.
    pub backup: String,
    /// The workload names received so far, while the restore is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names: Option<Vec<String>>,
}

string_enum! {
    /// The progress of a shard's restore.
    RestoreStage {
        /// The shard accepts rows.
        Begun = "begun",
        /// All rows have been written.
        Ended = "ended",
    }
}

/// The result of writing rows to a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoredShard {
    /// The shard number.
    pub shard: u32,
    /// The shard's restore stage.
    pub state: RestoreStage,
}

/// An empty response that indicates success.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Done {}

/// The result of aborting a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GivenUp {
    /// The number of restored rows that were deleted.
    pub rows_deleted: u64,
}
