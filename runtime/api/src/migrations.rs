//! A workload's SQL migrations, and running them on an object. They need format level 11.

use std::collections::BTreeMap;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Content, Endpoint, Verb};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Deployer};
use shardloom_protocol::migrations::{MigrationReport, MigrationScript};
use shardloom_protocol::workload::WorkloadLimits;

const PATH: &str = "/v1/workloads/{name}/migrations";

/// Lists the migrations of the current version.
pub const LIST: Endpoint<(), (), DeclaredMigrations> = Endpoint::new(
    Verb::Get,
    PATH,
    Deployer,
    Workload,
    "List the SQL migrations of a workload's current version",
);

/// Tries or applies the migrations that an object lacks. The request is idempotent.
pub const RUN: Endpoint<(), MigrateRequest, MigrationReport> =
    Endpoint::new(Verb::Post, PATH, Admin, Workload, "Try or apply an object's pending SQL migrations");

/// Tries migrations on all objects, and commits nothing. The response contains no keys or rows.
pub const CHECK: Endpoint<(), CheckRequest, CheckLine> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/migrations/check",
    Deployer,
    Workload,
    "Try SQL migrations on all objects, and return one line per object, without its key",
)
.with_response_content(Content::JsonLines);

/// A request to try migrations on all objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "CheckMigrationsRequest")]
pub struct CheckRequest {
    /// All migrations, oldest first.
    pub migrations: Vec<MigrationScript>,
    /// Limits that replace those of the deployed version, by name.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, Option<u64>>")]
    pub limits: WorkloadLimits,
    /// Use only this many objects, chosen at random. At most 100,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample: Option<usize>,
}

/// One line of the result of trying migrations.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "CheckMigrationsLine")]
pub enum CheckLine {
    /// The result for one object. An error omits any text that could come from the object's rows.
    Report(MigrationReport),
    /// The last line of a complete result: the number of objects, before sampling.
    Objects(usize),
    /// The last line of an incomplete result: the error code that stopped the check.
    Stopped(String),
}

/// The migrations of a version.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeclaredMigrations {
    /// The workload's current version.
    pub version: u64,
    /// The migrations, oldest first. Null if the component does not list them.
    pub migrations: Option<Vec<ListedMigration>>,
}

/// One migration of a version.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ListedMigration {
    /// The name that appears in errors.
    pub name: String,
    /// The SQL statements.
    pub script: String,
}

/// A request to run an object's pending migrations.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrateRequest {
    /// The object's key.
    pub key: String,
    /// All migrations, oldest first.
    pub migrations: Vec<MigrationScript>,
    /// Commit the migrations, provided that this version is the current one. Omit it for a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_for_version: Option<u64>,
    /// Limits that replace those of the deployed version, by name.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, Option<u64>>")]
    pub limits: WorkloadLimits,
}
