//! The endpoints that a backup reads from.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;
use shardloom_protocol::layout::PoolLayout;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::StateScope;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Content, Endpoint, Verb};

/// Lists the control state's metadata for each workload name.
pub const NAMES: Endpoint<(), (), BTreeMap<String, Kept>> = Endpoint::new(
    Verb::Get,
    "/v1/admin/backup/names",
    Admin,
    Cluster,
    "List deployed and undeployed workloads with their retained versions",
);

/// Lists the pools of the deployed and undeployed workloads that can have state. A restore keeps them.
pub const POOLS: Endpoint<(), (), BTreeMap<String, WorkloadPools>> =
    Endpoint::new(Verb::Get, "/v1/admin/backup/pools", Admin, Cluster, "List the pools of each workload");
/// Lists the workloads whose state was deleted, each with the Raft log index of its latest deletion.
pub const DELETIONS: Endpoint<(), (), BTreeMap<String, u64>> = Endpoint::new(
    Verb::Get,
    "/v1/admin/backup/deletions",
    Admin,
    Cluster,
    "List workloads whose state was deleted, with the Raft log index of the deletion",
);
/// Makes senders retain their messages after delivery, because shards are copied at different times.
pub const RETAIN: Endpoint<BackupQuery, (), Retained> = Endpoint::new(
    Verb::Post,
    "/v1/admin/backup/messages",
    Admin,
    Cluster,
    "Retain delivered messages for 15 minutes so that a backup includes them",
);
/// Releases the retained messages, unless another backup needs them.
pub const RELEASE: Endpoint<BackupQuery, (), Retained> = Endpoint::new(
    Verb::Delete,
    "/v1/admin/backup/messages",
    Admin,
    Cluster,
    "Release the messages retained for a backup",
);
/// Downloads a shard's state in the [`shard_file`](shardloom_protocol::shard_file) format.
///
/// If the `If-None-Match` header is the shard's current `ETag`, the response is 304 without a body. The tag
/// does not cover deletions of state, which hide rows without a write, so also compare [`DELETIONS`].
pub const SHARD: Endpoint = Endpoint::new(
    Verb::Get,
    "/v1/admin/backup/shards/{shard}",
    Admin,
    Cluster,
    "Download a snapshot of a shard while it stays online",
)
.with_response_content(Content::Bytes("application/octet-stream"));

/// The backup that messages are retained for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupQuery {
    /// A random number that identifies the backup. Required to release the messages early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<u64>,
}

/// An empty response that indicates success.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Retained {}

/// Opaque workload metadata. A backup stores it unchanged, and a restore sends it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Kept(#[schemars(with = "serde_json::Value")] pub SavedWorkloadState);

/// The pools of a workload's state.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadPools {
    #[schemars(with = "String")]
    pub state_scope: StateScope,
    pub pools: PoolLayout,
}

impl WorkloadPools {
    /// Returns `None` for a gateway, and if only the workload's rows are known.
    pub fn from_saved(saved: &SavedWorkloadState) -> Option<WorkloadPools> {
        let state_scope = match saved {
            SavedWorkloadState::Rows => return None,
            SavedWorkloadState::Deployed(workload) => {
                let spec = &workload.version(workload.current)?.spec;
                (!spec.is_gateway()).then_some(spec.state_scope)?
            }
            undeployed => undeployed.remaining_scope(),
        };
        Some(WorkloadPools { state_scope, pools: saved.layout().pools.clone() })
    }
}
