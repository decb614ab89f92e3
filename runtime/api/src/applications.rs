//! Applications and their releases. An application is a gateway and the workloads that are deployed with it,
//! and has the gateway's name.

use std::collections::BTreeMap;
use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Deployer, Reader};
use shardloom_sharding::canary::CanaryShare;

use crate::endpoint::{Endpoint, EndpointScope, Verb};
use crate::manifest::Manifest;
use crate::workloads::{Deploy, DeployQuery, VersionChange, VersionState};

const PATH: &str = "/v1/applications/{name}";

/// Lists the applications.
pub const LIST: Endpoint<(), (), Vec<Application>> = Endpoint::new(
    Verb::Get,
    "/v1/applications",
    Reader,
    EndpointScope::Shared,
    "List deployed applications and their releases",
);
/// Returns an application. Fails with `unknown-workload` if the name has no release.
pub const SHOW: Endpoint<(), (), Application> =
    Endpoint::new(Verb::Get, PATH, Reader, EndpointScope::Workload, "Get an application and its releases");
/// Deploys a release.
pub const DEPLOY: Endpoint<DeployQuery, ReleaseManifest, DeployedRelease> = Endpoint::new(
    Verb::Put,
    PATH,
    Deployer,
    EndpointScope::Workload,
    "Deploy all workloads of an application at once, as one release",
);
/// Promotes the canary release.
pub const PROMOTE: Endpoint<PromoteQuery, (), ReleaseChange> = Endpoint::new(
    Verb::Post,
    "/v1/applications/{name}/promote",
    Deployer,
    EndpointScope::Workload,
    "Promote the canary release to all shards",
);
/// Rolls back to an earlier release.
pub const ROLL_BACK: Endpoint<RollBackQuery, (), ReleaseChange> = Endpoint::new(
    Verb::Post,
    "/v1/applications/{name}/rollback",
    Deployer,
    EndpointScope::Workload,
    "Cancel the canary release, or return all workloads to an earlier release",
);

/// An application with its releases.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Application {
    /// The gateway's name.
    pub name: String,
    /// The current release.
    pub release: u64,
    /// The release that runs on some shards, if any.
    pub canary: Option<u64>,
    /// The workloads of the current release and of the canary, including the gateway.
    pub workloads: Vec<String>,
    /// The workloads of other releases that are still deployed, and that no other application uses.
    pub former_workloads: Vec<String>,
    /// The workloads that were deployed, rolled back or undeployed on their own, and so differ from the
    /// current release.
    pub modified: Vec<String>,
    /// The retained releases, in ascending order.
    pub releases: Vec<Release>,
}

/// One deploy of an application.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Release {
    /// The release number. Releases are numbered in deploy order.
    pub release: u64,
    /// Whether the release is current, a canary, or retained.
    pub state: VersionState,
    /// The time of the deploy, in milliseconds since 1970. Unknown for the versions that ran before the first
    /// release.
    pub deployed_unix_ms: Option<u64>,
    /// The name of the token that deployed the release, if known.
    pub author: Option<String>,
    /// The source commit, if known.
    pub commit: Option<String>,
    /// The release that was current when this one was deployed. It is the default rollback target.
    pub before: Option<u64>,
    /// The version of each workload.
    pub versions: BTreeMap<String, u64>,
    /// Whether all those versions are still retained, so that a rollback can return to the release.
    pub available: bool,
}

/// The request for a release. Upload its components first.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReleaseManifest {
    /// The deploy of each workload, including the gateway. They have no `canary` of their own.
    pub workloads: BTreeMap<String, Manifest>,
    /// Run the changed workloads on this percentage of their shards, such as `5%`. The gateway changes when
    /// the release is promoted.
    #[schemars(with = "Option<String>")]
    pub canary: Option<CanaryShare>,
    /// The source commit, for display.
    pub commit: Option<String>,
}

/// The result of deploying a release.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeployedRelease {
    /// The application's name.
    pub name: String,
    /// The new release, or the running one if `unchanged` is true.
    pub release: u64,
    /// Whether an identical release was already running, so no new one was created.
    pub unchanged: bool,
    /// The result for each workload, with the gateway last.
    pub workloads: Vec<Deploy>,
}

/// Options for promoting a release.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "PromoteReleaseQuery")]
pub struct PromoteQuery {
    /// Reject the request unless this is the canary release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// Accept the consequences that a `needs-force` error describes.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// Options for rolling back an application.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "RollBackReleaseQuery")]
pub struct RollBackQuery {
    /// The release to return to. Defaults to the previous release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<u64>,
    /// Reject the request unless this is the canary release or, without a canary, the current release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// Accept the consequences that a `needs-force` error describes.
    #[serde(skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// The result of promoting a release, or of a rollback.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReleaseChange {
    /// The application's name.
    pub name: String,
    /// The current release.
    pub release: u64,
    /// The previous release.
    pub before: u64,
    /// The canary release that was cancelled, if any.
    pub canary: Option<u64>,
    /// The workloads whose version has changed.
    pub workloads: Vec<VersionChange>,
    /// Human-readable notes about the application as a whole.
    pub notes: Vec<String>,
}
