//! The built workloads of one deploy: the projects that a gateway lists, and then the gateway.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use shardloom_api::components::UploadQuery;
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_api::workloads::CHECK;
use shardloom_host::{imports_messages, imports_queries, inspect};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::workload::WorkloadSpec;
use ureq::http::Uri;

use crate::client::{Client, SHORT_TIMEOUT};
use crate::commands::develop::build::{BuildPolicy, is_current, resolve_component};
use crate::deploy_options::DeployOptions;
use crate::project::{Project, ProjectKind, is_built_in};
use crate::upload::upload;

/// A workload whose components are built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuiltWorkload {
    /// The full name, which includes the environment.
    pub(super) name: String,
    pub(super) component: PathBuf,
    pub(super) options: DeployOptions,
    /// Whether the component is known to be built from the source that is in its directory now.
    pub(super) matches_source: bool,
    /// A component file, or `built-in`.
    shard_function: Option<PathBuf>,
    /// A component file.
    pub(super) pool_function: Option<PathBuf>,
}

impl BuiltWorkload {
    pub(super) fn new(name: String, component: PathBuf, options: DeployOptions) -> BuiltWorkload {
        BuiltWorkload {
            name,
            component,
            options,
            matches_source: false,
            shard_function: None,
            pool_function: None,
        }
    }

    /// Completes a result of [`Project::with_listed`] whose component is built.
    pub(super) fn from_project(
        directory: &Path,
        mut project: Project,
        component: PathBuf,
        policy: BuildPolicy,
    ) -> anyhow::Result<BuiltWorkload> {
        remove_unusable_grants(&mut project, &component).with_context(|| component.display().to_string())?;
        let shard_function = project.shard_function_path(directory);
        let pool_function = project.pool_function_path(directory);

        let is_rebuilt = matches!(policy, BuildPolicy::Always | BuildPolicy::UnlessCurrent);
        let matches_source = is_rebuilt || is_current(directory, &project);
        let mut workload = BuiltWorkload::new(project.workload_name(), component, project.deploy);
        workload.matches_source = matches_source;
        if let Some(path) = shard_function {
            workload.set_shard_function(&path, policy)?;
        }
        if let Some(path) = pool_function {
            workload.set_pool_function(&path, policy)?;
        }
        Ok(workload)
    }

    /// Sets the pool function, and builds it if it is a project.
    pub(super) fn set_pool_function(&mut self, path: &Path, policy: BuildPolicy) -> anyhow::Result<()> {
        self.pool_function = Some(resolve_component(path, ProjectKind::PoolFunction, policy)?);
        Ok(())
    }

    /// Sets the shard function, and builds it if it is a project.
    pub(super) fn set_shard_function(&mut self, path: &Path, policy: BuildPolicy) -> anyhow::Result<()> {
        self.shard_function = Some(if is_built_in(path) {
            path.to_owned()
        } else {
            resolve_component(path, ProjectKind::ShardFunction, policy)?
        });
        Ok(())
    }

    /// Validates the options, and returns them with placeholders for the digests.
    pub(super) fn spec(&self) -> anyhow::Result<WorkloadSpec> {
        let shard_function = self.shard_function_file().map(|_| Digest::default());
        let mut spec = WorkloadSpec { shard_function, ..self.options.clone().into_spec(Digest::default())? };
        spec.pools.function = self.pool_function.as_ref().map(|_| Digest::default());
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

    /// Uploads the components, and returns the manifest. `base` has the fields that the options do not cover.
    pub(super) fn upload(&self, client: &Client, base: Manifest) -> anyhow::Result<Manifest> {
        let mut manifest = Manifest { spec: self.spec()?, ..base };
        let query = UploadQuery { allow_missing_imports: self.options.allow_missing_imports };
        manifest.spec.component = upload(client, &self.component, &query)?;
        let function = self.shard_function_file().map(|file| upload(client, file, &UploadQuery::default()));
        manifest.spec.shard_function = function.transpose()?;
        if let Some(file) = &self.pool_function {
            manifest.spec.pools.function = Some(upload(client, file, &UploadQuery::default())?);
            manifest.stated_defaults.insert(InheritedField::Pools);
        }

        manifest.stated_defaults.extend(self.options.stated_fields());
        manifest.stated_defaults.extend(self.shard_function.as_ref().map(|_| InheritedField::ShardFunction));
        Ok(manifest)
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

/// Removes a class's default grants for interfaces that it does not import, because a node rejects those.
fn remove_unusable_grants(project: &mut Project, component: &Path) -> anyhow::Result<()> {
    if project.sibling_grants.is_empty() {
        return Ok(());
    }
    let imports = inspect(&std::fs::read(component)?)?.imports;
    let imports = Vec::from_iter(imports.into_iter().map(|(name, _)| name));
    project.deploy.grants.retain(|grant| match grant {
        _ if !project.sibling_grants.contains(grant) => true,
        Grant::Call { .. } => imports_messages(&imports),
        _ => imports_queries(&imports),
    });
    Ok(())
}
