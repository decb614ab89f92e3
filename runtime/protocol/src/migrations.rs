//! An operator's request to try or apply an object's pending SQL migrations.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::workload::WorkloadLimits;

/// One SQL migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct MigrationScript {
    /// The name that appears in errors.
    pub name: String,
    /// The SQL statements.
    pub script: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrateCommand {
    /// All migrations, oldest first.
    pub migrations: Vec<MigrationScript>,
    /// False for a dry run.
    pub commit: bool,
    /// Overrides the limits of the deployed version.
    pub limits: WorkloadLimits,
}

/// The result of running an object's pending migrations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MigrationReport {
    /// The number of migrations that the object had applied before. Null if it has no database.
    pub applied: Option<u32>,
    /// The reason why the migrations failed. The object is then unchanged.
    pub error: Option<String>,
    /// Whether they failed because they exceed a limit of one call.
    pub exceeds_call: bool,
    /// The limits that the migrations came close to.
    pub near_limits: Vec<LimitUsage>,
}

/// The use of one limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LimitUsage {
    /// The limit's name, such as `deadline_ms`.
    pub limit: String,
    /// The amount used, in the limit's unit.
    pub used: u64,
    /// The limit's value.
    pub max: u64,
}
