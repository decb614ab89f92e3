//! Deploys several workloads in order: the projects that a gateway lists, and then the gateway.
//!
//! The deploys are not atomic. Each workload keeps its previous version until its own deploy, and a deploy
//! that changes nothing creates no version, so repeating the command finishes the job.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use shardloom_api::components::UploadQuery;
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_api::workloads::{CHECK, DEPLOY, Deploy as Deployed, DeployQuery};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::WorkloadSpec;
use ureq::http::Uri;

use crate::client::{ApiResponse, Client, LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::commands::develop::build::{BuildPolicy, project_component, resolve_component};
use crate::deploy_options::DeployOptions;
use crate::progress;
use crate::project::{Project, ProjectKind, is_built_in};
use crate::upload::upload;

/// A workload whose components are built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuiltWorkload {
    pub(super) name: String,
    pub(super) component: PathBuf,
    pub(super) options: DeployOptions,
    /// A component file, or `built-in`.
    shard_function: Option<PathBuf>,
}

impl BuiltWorkload {
    pub(super) fn new(
        name: String,
        component: PathBuf,
        options: DeployOptions,
        shard_function: Option<PathBuf>,
        policy: BuildPolicy,
    ) -> anyhow::Result<BuiltWorkload> {
        let shard_function = match shard_function {
            Some(path) if !is_built_in(&path) => {
                Some(resolve_component(&path, ProjectKind::ShardFunction, policy)?)
            }
            other => other,
        };
        Ok(BuiltWorkload { name, component, options, shard_function })
    }

    pub(super) fn from_project(
        directory: &Path,
        project: Project,
        policy: BuildPolicy,
    ) -> anyhow::Result<BuiltWorkload> {
        let component = project_component(directory, &project, policy)?;
        let shard_function = project.shard_function_path(directory);
        BuiltWorkload::new(project.name, component, project.deploy, shard_function, policy)
    }

    /// Validates the options, and returns them with placeholders for the digests.
    pub(super) fn spec(&self) -> anyhow::Result<WorkloadSpec> {
        let shard_function = self.shard_function_file().map(|_| Digest::default());
        let spec = WorkloadSpec { shard_function, ..self.options.clone().into_spec(Digest::default())? };
        spec.check_gateway_options(&self.name).map_err(|message| anyhow!(message))?;
        Ok(spec)
    }

    pub(super) fn shard_function_file(&self) -> Option<&Path> {
        self.shard_function.as_deref().filter(|path| !is_built_in(path))
    }

    /// Returns the consequences that the deploy would have.
    pub(super) fn consequences(&self, client: &Client) -> anyhow::Result<Vec<String>> {
        let manifest = Manifest { spec: self.spec()?, ..Manifest::default() };
        // The deploy reports any error, and is refused if it has consequences after all.
        let response = client.request(&CHECK, &self.name, &(), &manifest, SHORT_TIMEOUT);
        Ok(response.map(|response| response.value.consequences).unwrap_or_default())
    }

    /// Uploads and deploys the workload. `base` has the manifest's fields that the options do not cover.
    pub(super) fn deploy(
        &self,
        client: &Client,
        base: Manifest,
        force: bool,
    ) -> anyhow::Result<ApiResponse<Deployed>> {
        let mut manifest = Manifest { spec: self.spec()?, ..base };
        let query = UploadQuery { allow_missing_imports: self.options.allow_missing_imports };
        manifest.spec.component = upload(client, &self.component, &query)?;
        let function = self.shard_function_file().map(|file| upload(client, file, &UploadQuery::default()));
        manifest.spec.shard_function = function.transpose()?;
        manifest.stated_defaults.extend(self.options.stated_fields());
        manifest.stated_defaults.extend(self.shard_function.as_ref().map(|_| InheritedField::ShardFunction));
        let wait = progress::spinner(format!("compiling and validating {} on every node", self.name));
        let result = client.request(&DEPLOY, &self.name, &DeployQuery { force }, &manifest, LONG_TIMEOUT);
        wait.finish_and_clear();
        Ok(result?)
    }

    /// Returns a gateway's URLs, with the scheme and port under which this client reaches the cluster.
    pub(super) fn urls(&self, client: &Client) -> Vec<String> {
        let (Ok(spec), Some(server)) = (self.spec(), client.servers().first()) else { return Vec::new() };
        if !spec.is_gateway() {
            return Vec::new();
        }
        if spec.hosts.is_empty() {
            return vec![format!("{}/w/{}/", server.trim_end_matches('/'), self.name)];
        }
        let server: Uri = server.parse().unwrap_or_default();
        let scheme = server.scheme_str().unwrap_or("http");
        let port = server.port().map(|port| format!(":{port}")).unwrap_or_default();
        spec.hosts.iter().map(|host| format!("{scheme}://{host}{port}/")).collect()
    }

    /// Returns a line for each of a gateway's URLs. Each starts with a line break.
    pub(super) fn format_urls(&self, client: &Client) -> String {
        self.urls(client).iter().map(|url| format!("\n{} is at {url}", self.name)).collect()
    }
}

/// Describes the state after the deploy of the first workload in `remaining` has failed.
pub(super) fn describe_interruption(done: &[ApiResponse<Deployed>], remaining: &[BuiltWorkload]) -> String {
    let mut lines = vec!["the application is not fully deployed:".to_owned()];
    for ApiResponse { value: Deployed { name, version, unchanged, .. }, .. } in done {
        lines.push(match (unchanged, version) {
            (true, _) => format!("  {name}: unchanged"),
            (false, 1) => format!("  {name}: deployed; to undo that, run `shardloom undeploy {name}`"),
            (false, _) => {
                format!("  {name}: now version {version}; to undo that, run `shardloom rollback {name}`")
            }
        });
    }
    for (index, workload) in remaining.iter().enumerate() {
        lines.push(format!("  {}: {}", workload.name, if index == 0 { "failed" } else { "not attempted" }));
    }
    lines.push("Fix the error below, and repeat the command to finish.".to_owned());
    lines.join("\n")
}
