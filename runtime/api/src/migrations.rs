//! A workload's SQL migrations, and running them on an object. They need format level 11.

use std::collections::BTreeMap;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Endpoint, Verb};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;
use shardloom_protocol::migrations::{MigrationReport, MigrationScript};
use shardloom_protocol::workload::WorkloadLimits;

const PATH: &str = "/v1/workloads/{name}/migrations";

/// Lists the migrations of the current version.
pub const LIST: Endpoint<(), (), DeclaredMigrations> = Endpoint::new(
    Verb::Get,
    PATH,
    Admin,
    Workload,
    "List the SQL migrations of a workload's current version",
);

/// Tries or applies the migrations that an object lacks. The request is idempotent.
pub const RUN: Endpoint<(), MigrateRequest, MigrationReport> =
    Endpoint::new(Verb::Post, PATH, Admin, Workload, "Try or apply an object's pending SQL migrations");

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
