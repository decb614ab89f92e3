//! Objects: keys of a workload that have their own state.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::string_enum::impl_enum_schema;

/// Lists the objects of a workload.
pub const LIST: Endpoint<ObjectListQuery, (), Objects> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/objects",
    Admin,
    Workload,
    "List a workload's objects, ordered by key",
);
/// Lists an object's rows.
pub const ROWS: Endpoint<RowsQuery, (), Rows> =
    Endpoint::new(Verb::Get, "/v1/workloads/{name}/rows", Admin, Workload, "List an object's rows");

/// Sets or deletes an object's rows.
pub const EDIT_ROWS: Endpoint<(), RowPatch, RowPatchResult> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/rows",
    Admin,
    Workload,
    "Set or delete an object's rows in one transaction",
);
/// Erases an object.
pub const ERASE: Endpoint<(), Erase, Erased> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/erase",
    Admin,
    Workload,
    "Erase an object's values, timers, incoming messages and stored replies",
);
/// Replaces an object's state with rows from a backup.
pub const REPLACE: Endpoint<ObjectQuery, (), RowPatchResult> = Endpoint::new(
    Verb::Put,
    "/v1/workloads/{name}/rows",
    Admin,
    Workload,
    "Replace the values, timers, messages and idempotency records of one object, atomically",
)
.with_request_content(Content::Bytes("application/octet-stream"));
/// Replaces an object's state with rows from a backup, which are sent in parts.
pub const STAGED_RESTORE: Endpoint<StagedRestoreQuery, (), StagedRestoreResult> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/restore",
    Admin,
    Workload,
    "Run one step of restoring a large object: stage its rows in parts, and switch to them atomically",
)
.with_request_content(Content::Bytes("application/octet-stream"));

/// Queries every object.
pub const QUERY_ALL: Endpoint<AskQuery, (), AskLine> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/ask",
    Admin,
    Workload,
    "Query every object in a workload, and return one line per non-empty reply",
)
.with_request_content(Content::Bytes("application/octet-stream"))
.with_response_content(Content::JsonLines);

/// A query to run on every object.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AskQuery {
    /// The method to call. Defaults to the empty string.
    pub method: String,
    /// Query only objects whose keys have this prefix.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
}

/// One line of the query results, which are ordered by key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum AskLine {
    /// A text reply.
    Answer {
        /// The object's key.
        key: String,
        /// The reply body.
        answer: String,
    },
    /// A binary reply.
    Bytes {
        /// The object's key.
        key: String,
        /// The reply body, escaped in the same way as a row.
        escaped: String,
    },
    /// A failed query.
    Error {
        /// The object's key.
        key: String,
        /// The error message.
        error: String,
    },
    /// The last line.
    End {
        /// The number of objects queried.
        asked: u64,
        /// The shards that could not be read. Their objects may be missing from the results.
        unanswered_shards: Vec<u32>,
    },
}

/// The maximum size of the rows that replace an object's state: a call's write limit plus space for the row
/// keys.
pub const REPLACED_BYTES_MAX: usize = 20 << 20;

/// The target object.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ObjectQuery {
    /// The object's key.
    pub key: String,
}

/// One request of a staged restore. Every request is idempotent.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StagedRestoreQuery {
    /// The object's key.
    pub key: String,
    /// A random number that identifies the restore in all of its requests.
    pub restore: u64,
    /// `begin`, then `stage` with the rows of each part as the body, then `commit`, then `end`.
    pub step: StagedRestoreStep,
    /// For `stage`, the part's number, starting at 0. For `commit`, the number of parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<u32>,
    /// For `begin`, how many milliseconds the cluster waits for the next part before it discards the restore:
    /// 1,000 to 3,600,000. Defaults to 600,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u32>,
    /// For `commit`, whether to fail with `conflict` if the object has values, timers or messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_absent: bool,
    /// For `commit`, the `stamp` of the object's SQL database. If it is set, the restore replaces only that
    /// database, and fails with `conflict` if it has another stamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_stamp: Option<String>,
    /// With `database_stamp`, whether history records the change as a migration of the deployed version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub migration: bool,
    /// For `commit`, the ID of the object's history. If it is set, the restore keeps the object's messages
    /// and idempotency records, and fails if the object has been erased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewind: Option<u64>,
    /// With `rewind`, the number of a restore point. The cluster then stages the rows that have changed since
    /// that point, so `part` must be 0. Requires format level 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<u64>,
    /// With `rewind`, whether to commit even if the history has no space for the replaced state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// A step of a staged restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StagedRestoreStep {
    /// Starts the restore, and cancels any other restore of the object that has not committed.
    Begin,
    /// Stages one part.
    Stage,
    /// Replaces the object with the staged rows.
    Commit,
    /// Waits until a committed restore is complete, or cancels one that has not committed.
    End,
}

impl_enum_schema!(StagedRestoreStep, ["begin", "stage", "commit", "end"]);

/// The result of one request of a staged restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StagedRestoreResult {
    /// Whether the step is complete. If not, send the same request again.
    pub complete: bool,
    /// The restore point from before the change, if the workload has history.
    pub restore_point: Option<u64>,
}

/// A request to erase an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Erase {
    /// The object's key.
    pub key: String,
}

/// The result of erasing an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Erased {
    /// Whether the object had any values, timers or messages.
    pub kept_anything: bool,
}

/// Filters and pagination for listing objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "ListQuery")]
pub struct ObjectListQuery {
    /// Return only keys with this prefix.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Return only keys after this one. Pass `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The maximum number of results, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Whether to return the size of each object.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sizes: bool,
    /// Whether to list the objects that have restore points, and the sizes of their histories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub history: bool,
    /// With `history`, list only the objects to which this version has written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

/// A page of objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Objects {
    /// The object keys, in order.
    pub objects: Vec<String>,
    /// With `sizes` or `history`, the size in bytes for each key.
    pub bytes: Vec<u64>,
    /// The value to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// The number of shards that could not be read. Their objects are not listed.
    pub unknown_shards: usize,
}

/// Parameters for listing an object's rows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RowsQuery {
    /// The object's key.
    pub key: String,
    /// Pagination cursor: `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Whether to start at the last row, and list in descending order.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reverse: bool,
    /// Whether to omit the rows of the bucket `$sql`, and to return their summary as `database`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub summarize_sql: bool,
}

/// A page of an object's rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rows {
    /// The rows of `shardloom:shard/store`, followed by each bucket's rows. Each group is ordered by row key.
    pub rows: Vec<Row>,
    /// The value to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// The object's SQL database. It is set only with `summarize_sql`, on one page of the listing.
    pub database: Option<DatabaseSummary>,
}

/// The size of an object's SQL database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatabaseSummary {
    /// The number of pages, including free ones.
    pub pages: u32,
    /// The size of the database as a file.
    pub bytes: u64,
    /// The size of the pages that are in use. Free pages take no space in the cluster.
    pub used_bytes: u64,
    /// A hexadecimal number that changes with every write.
    pub stamp: String,
}

/// A request to change an object's rows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Mend")]
pub struct RowPatch {
    /// The object's key.
    pub key: String,
    /// The changes, applied in order.
    pub changes: Vec<RowChange>,
}

/// A row to set or delete. Bytes are escaped as in [`Row`].
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct RowChange {
    /// The `wasi:keyvalue` bucket. Omit it for `shardloom:shard/store`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The row key.
    pub key: String,
    /// The new value. Omit it to delete the row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// The result of changing an object's rows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Mended")]
pub struct RowPatchResult {
    /// The number of rows set or deleted. Deleting a row that does not exist is not counted.
    pub changes: usize,
    /// The restore point from before the change, if the workload has history.
    pub restore_point: Option<u64>,
}

/// A key-value pair. Invalid UTF-8 and control characters are escaped as `\xNN`, and a backslash as `\\`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Row {
    /// The `wasi:keyvalue` bucket. Null for `shardloom:shard/store`.
    pub bucket: Option<String>,
    /// The row key.
    pub key: String,
    /// The row's value.
    pub value: String,
}
