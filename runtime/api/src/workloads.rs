//! Listing and deploying workloads.

use std::collections::BTreeMap;
use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Deployer, Reader};
use shardloom_protocol::workload::WorkloadSpec;

use crate::endpoint::{Endpoint, EndpointScope, Verb};
use crate::entry_time::{CountedSince, Deployed, Since};
use crate::manifest::Manifest;
use crate::string_enum::string_enum;

const PATH: &str = "/v1/workloads/{name}";

/// Lists the workloads.
pub const LIST: Endpoint<(), (), Vec<Workload>> =
    Endpoint::new(Verb::Get, "/v1/workloads", Reader, EndpointScope::Shared, "List deployed workloads");
/// Returns a workload with its versions.
pub const SHOW: Endpoint<(), (), WorkloadDetails> = Endpoint::new(
    Verb::Get,
    PATH,
    Reader,
    EndpointScope::Workload,
    "Get a workload's versions and their call statistics",
);
/// Deploys a workload.
pub const DEPLOY: Endpoint<DeployQuery, Manifest, Deploy> = Endpoint::new(
    Verb::Put,
    PATH,
    Deployer,
    EndpointScope::Workload,
    "Deploy a workload on all nodes at once",
);
/// Returns the consequences of a deploy.
pub const CHECK: Endpoint<(), Manifest, Consequences> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/check",
    Deployer,
    EndpointScope::Workload,
    "List the consequences for which a deploy would need `force`, without deploying",
);
/// Undeploys a workload.
pub const UNDEPLOY: Endpoint<UndeployQuery, (), Undeployed> = Endpoint::new(
    Verb::Delete,
    PATH,
    Deployer,
    EndpointScope::Workload,
    "Undeploy a workload, and optionally delete its state",
);
/// Returns the size of a workload's state.
pub const STATE: Endpoint<(), (), State> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/state",
    Reader,
    EndpointScope::Workload,
    "Get the state size of a deployed or undeployed workload",
);
/// Promotes the canary to all shards.
pub const PROMOTE: Endpoint<PromoteQuery, (), VersionChange> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/promote",
    Deployer,
    EndpointScope::Workload,
    "Promote the canary to all shards",
);
/// Rolls back to an earlier version.
pub const ROLL_BACK: Endpoint<RollBackQuery, (), VersionChange> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/rollback",
    Deployer,
    EndpointScope::Workload,
    "Cancel the canary, or roll back to an earlier version",
);

/// A deployed workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Workload {
    /// The workload name.
    pub name: String,
    /// The current version. Versions are numbered in deploy order.
    pub version: u64,
    /// The version's component and deploy options.
    #[serde(flatten)]
    pub spec: WorkloadSpec,
    /// The labels that a node must have to own shards.
    pub require_labels: Option<BTreeMap<String, String>>,
    /// The active canary, if any.
    pub canary: Option<WorkloadCanary>,
    /// Whether the workload's timers and incoming messages are paused.
    pub paused: bool,
    /// When the version became current.
    #[serde(flatten)]
    pub since: Since,
}

/// A version that runs on a percentage of the shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CanaryOfWorkload")]
pub struct WorkloadCanary {
    /// The canary's version number.
    pub version: u64,
    /// The requested percentage of shards, such as `5%`.
    pub share: String,
    /// The time of the deploy.
    #[serde(flatten)]
    pub since: Since,
    /// The shards that run the canary. Included only when requesting a single workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<Vec<u32>>,
}

/// A workload with its versions.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkloadDetails {
    /// The fields that also appear in the workload list.
    #[serde(flatten)]
    pub workload: Workload,
    /// The start of the call statistics, which reset when the running versions change.
    #[serde(flatten)]
    pub counted_since: CountedSince,
    /// The nodes that did not report their statistics.
    pub not_counted_on: Vec<String>,
    /// The total number of shards.
    pub shard_count: u32,
    /// All retained versions, in ascending order.
    pub versions: Vec<Version>,
}

string_enum! {
    /// The deployment state of a version.
    VersionState {
        /// The current version.
        Current = "current",
        /// The version runs on some shards.
        Canary = "canary",
        /// The version is retained for rollback.
        Kept = "kept",
    }
}

/// A version of a workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Version {
    /// The version number.
    pub version: u64,
    /// Whether the version is current, a canary, or retained for rollback.
    pub state: VersionState,
    /// The number of shards that run this version.
    pub shards: usize,
    /// The time of the deploy.
    #[serde(flatten)]
    pub deployed: Deployed,
    /// The version that was current when this one was deployed. It is the default rollback target.
    pub before: Option<u64>,
    /// The version's component and deploy options.
    #[serde(flatten)]
    pub spec: WorkloadSpec,
    /// The number of calls since the running versions last changed.
    pub calls: u64,
    /// The number of failed calls.
    pub errors: u64,
    /// The fraction of calls that failed.
    pub error_rate: Option<f64>,
    /// The median latency, in milliseconds.
    pub p50_ms: Option<f64>,
    /// The 99th percentile latency, in milliseconds.
    pub p99_ms: Option<f64>,
    /// The calls and errors of each method that has had calls, in name order.
    pub methods: Vec<MethodCalls>,
}

/// The name under which calls are counted if the component does not declare their method.
pub const OTHER_METHOD: &str = "(other)";

/// The calls of one method of a version, including its messages, timers and queries.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MethodCalls {
    /// A method that the component declares, or `(other)` for all other calls.
    pub method: String,
    /// The number of calls.
    pub calls: u64,
    /// The number of failed calls.
    pub errors: u64,
}

/// Options for a deploy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeployQuery {
    /// Accept the consequences that a `needs-force` error describes.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// The result of checking a deploy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Consequences {
    /// One sentence for each way in which the deploy would destroy data or break an application.
    pub consequences: Vec<String>,
}

/// The result of a successful deploy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "DeployedWorkload")]
pub struct Deploy {
    /// The workload name.
    pub name: String,
    /// The new version, or the running version if `unchanged` is true.
    pub version: u64,
    /// Whether an identical version was already running, so no new version was created.
    pub unchanged: bool,
    /// The component's digest.
    pub component: String,
    /// The percentage of shards, for a canary deploy.
    pub canary: Option<String>,
    /// The labels that a node must have to own shards.
    pub require_labels: BTreeMap<String, String>,
    /// The nodes that compiled and checked the component before the deploy took effect.
    pub confirmed_by: Vec<String>,
    /// The previous version, if any.
    pub against: Option<u64>,
    /// The differences from the previous version.
    pub differences: Option<Vec<Difference>>,
    /// Human-readable notes about the deploy.
    pub notes: Vec<String>,
}

/// A deploy option that differs between two versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Difference {
    /// The name of the `shardloom deploy` flag. For a repeatable flag, the entry's name follows.
    pub setting: String,
    /// The type of change.
    pub change: SettingChange,
    /// The old value, if set. Configuration values are omitted, because they can contain secrets and this
    /// response may be logged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// The new value, if set. Configuration values are omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

string_enum! {
    /// The type of change to a deploy option.
    SettingChange {
        /// The option was not set before.
        Added = "added",
        /// The option is no longer set.
        Removed = "removed",
        /// The option has a different value.
        Changed = "changed",
    }
}

/// Options for undeploying a workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UndeployQuery {
    /// Also delete the workload's state, even if the workload is already undeployed.
    pub delete_state: bool,
    /// With `delete_state`, reject the request if the workload has changed since this `index` from the
    /// operation list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Reject the request unless this is the canary's version or, without a canary, the current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// Accept the consequences that a `needs-force` error describes.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// The result of undeploying a workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Undeployed {
    /// The number of rows deleted, if `delete_state` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_deleted: Option<u64>,
}

/// The size of a workload's state.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "WorkloadState")]
pub struct State {
    /// The workload name.
    pub name: String,
    /// The total size of row keys and values, in bytes.
    pub bytes: u64,
    /// The number of shards on which the workload has state.
    pub shards: usize,
    /// The number of shards that could not be read.
    pub unknown_shards: usize,
}

/// Options for a rollback.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RollBackQuery {
    /// The retained version to roll back to. Defaults to the previous version.
    pub to: Option<u64>,
    /// Reject the request unless this is the canary's version or, without a canary, the current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// Accept the consequences that a `needs-force` error describes.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// Options for a promotion.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PromoteQuery {
    /// Reject the request unless this is the canary's version or, without a canary, the current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// Accept the consequences that a `needs-force` error describes.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// The result of a promotion or rollback.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VersionChange {
    /// The workload name.
    pub name: String,
    /// The current version.
    pub version: u64,
    /// The previous version.
    pub before: u64,
    /// The version of the canary that ended, if any.
    pub canary: Option<u64>,
    /// The differences from the previous version.
    pub differences: Vec<Difference>,
    /// Human-readable notes about the change.
    pub notes: Vec<String>,
    /// The time of the change.
    #[serde(flatten)]
    pub since: Since,
}
