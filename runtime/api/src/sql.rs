//! An operator's access to the SQL database of an object.

mod value;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;

pub use self::value::{JsonSqlValue, decode_hex, encode_hex};
use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::objects::ObjectQuery;

/// Runs a statement.
pub const EXECUTE: Endpoint<(), SqlRequest, SqlResult> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/sql",
    Admin,
    Workload,
    "Run SQL on an object's database, or list its tables",
);
/// Exports a database.
pub const EXPORT: Endpoint<ObjectQuery> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/database",
    Admin,
    Workload,
    "Download a snapshot of an object's database as an SQLite file",
)
.with_response_content(Content::Bytes("application/vnd.sqlite3"));

/// The default time limit of a statement. It equals that of a query, because both delay the object's writes.
pub const TIMEOUT_MS_DEFAULT: u32 = 10_000;
/// The highest time limit of a statement. Longer work belongs on an export, where it delays no call.
pub const TIMEOUT_MS_MAX: u32 = 120_000;

/// Lists the tables and views. It omits the columns of views and of virtual tables other than FTS5, because
/// one broken view or missing module would fail the list.
pub const LIST_TABLES: &str = "\
    SELECT name, type, CASE WHEN type = 'table' \
        OR list.name IN (SELECT name FROM sqlite_schema WHERE type = 'table' AND sql LIKE '%USING%fts5%') THEN \
        (SELECT group_concat(name, ', ') FROM pragma_table_xinfo(list.name) WHERE hidden != 1) END AS columns \
    FROM pragma_table_list AS list \
    WHERE schema = 'main' AND type != 'shadow' AND name NOT GLOB 'sqlite_*' ORDER BY name";

/// A statement to run on an object's database.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SqlRequest {
    /// The object's key.
    pub key: String,
    /// The statement. Without parameters, it may be a script of several statements, and the result is that of
    /// the last one. Omit it to list the `name`, `type` and `columns` of each table and view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// The values of `?` parameters, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub params: Vec<JsonSqlValue>,
    /// The values of named parameters, by name. They cannot be combined with `params`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named_params: BTreeMap<String, JsonSqlValue>,
    /// Whether the statement may change the database.
    #[serde(default)]
    pub write: bool,
    /// Whether to use the database as it is stored. Otherwise its pending migrations apply first, and a write
    /// commits them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_migrations: bool,
    /// The time limit of the statement, in milliseconds. Defaults to 10,000, and is at most 120,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
}

/// The result of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SqlResult {
    /// The column names. The list is empty if the statement cannot return rows.
    pub columns: Vec<String>,
    /// The rows, each with one value per column.
    pub rows: Vec<Vec<JsonSqlValue>>,
    /// The number of rows that the last statement inserted, updated or deleted.
    pub changes: u64,
    /// Whether the request committed any change.
    pub committed: bool,
    /// Whether the request created the object's database.
    pub created: bool,
    /// The restore point from before the change, if the workload has history.
    pub restore_point: Option<u64>,
    /// The number of migrations that the database had when the statement started. Absent if it records none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migrations: Option<usize>,
}
