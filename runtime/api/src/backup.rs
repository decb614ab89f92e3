//! What a backup reads.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;
use shardloom_protocol::kept::KeptName;

use crate::endpoint::About::Cluster;
use crate::endpoint::{Content, Endpoint, Verb};

/// What the control log knows of the names of workloads.
pub const NAMES: Endpoint<(), (), BTreeMap<String, Kept>> = Endpoint::new(
    Verb::Get,
    "/v1/admin/backup/names",
    (Admin, Cluster),
    "What is and was deployed, with all versions that are kept",
);
/// Names whose state was deleted, each with the last entry of the control log that did so.
pub const DELETIONS: Endpoint<(), (), BTreeMap<String, u64>> = Endpoint::new(
    Verb::Get,
    "/v1/admin/backup/deletions",
    (Admin, Cluster),
    "Whose state was deleted, and since which entry of the control log",
);
/// Has messages stay with their senders after they have arrived: shards are copied at different moments.
pub const RETAIN: Endpoint<BackupQuery, (), Retained> = Endpoint::new(
    Verb::Post,
    "/v1/admin/backup/messages",
    (Admin, Cluster),
    "Keep messages that have arrived, for a quarter of an hour, so that a backup has them",
);
/// Lets go of them, unless another backup needs them.
pub const RELEASE: Endpoint<BackupQuery, (), Retained> = Endpoint::new(
    Verb::Delete,
    "/v1/admin/backup/messages",
    (Admin, Cluster),
    "Say that a backup has ended, and needs no more messages",
);
/// The state of a shard, as [`shard_file`](shardloom_protocol::shard_file) draws it.
pub const SHARD: Endpoint = Endpoint::new(
    Verb::Get,
    "/v1/admin/backup/shards/{shard}",
    (Admin, Cluster),
    "Read the state of a shard as it stands now, while it is served",
)
.gives(Content::Bytes("application/octet-stream"));

/// For which backup messages are kept.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupQuery {
    /// A random number that tells it from others. Without one they cannot be let go of early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<u64>,
}

/// It is noted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Retained {}

/// What is known of a name. A backup keeps it as it is, and a restore sends it back: for others it has no described form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Kept(#[schemars(with = "serde_json::Value")] pub KeptName);
