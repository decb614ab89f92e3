//! `shardloom deploy`: uploads components by digest, then switches the workload on all nodes.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use sha2::{Digest as _, Sha256};
use shardloom_api::Code;
use shardloom_api::components::UploadQuery;
use shardloom_api::manifest::Manifest;
use shardloom_api::workloads::{DEPLOY, Deploy as Deployed, SHOW};
use shardloom_host::DeclaredSettings;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::canary::CanaryShare;

use super::{differences, label_notice};
use crate::client::{ApiResponse, Client, LONG_TIMEOUT};
use crate::client_error::ClientError;
use crate::commands::develop::build::{BuildPolicy, project_component, resolve_component};
use crate::deploy_options::DeployOptions;
use crate::global::Global;
pub(crate) use crate::project::is_built_in;
use crate::project::{Project, ProjectKind};
use crate::prompt::PromptMode;
use crate::upload::{check_node_builds, upload_bytes};
use crate::{access_changes, progress};

/// The largest file that the CLI uploads. Nodes have their own, lower limit.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

const NOT_DEPLOYED: &str = "nothing was deployed";

/// Deploy a component as a workload.
///
/// All nodes switch to the new version together. When you deploy a project, flags override the values in its
/// `shardloom.toml`. Lists and tables in that file are extended instead of replaced.
///
/// Only the shard function and `--history` are inherited from the previous version. Any other setting that
/// you omit returns to its default. Differences from the previous version are printed to standard error, or
/// included in the `--json` output.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom deploy greeter
  shardloom deploy target/guests/word-count.wasm --name word-count
  shardloom deploy target/guests/word-count.wasm --name word-count --canary 5%
  shardloom deploy shop.wasm --name shop --shard-function by-tenant.wasm --config currency=EUR
  shardloom deploy cart.wasm --state-scope object
  shardloom deploy site.wasm --name site --key-from path:1 --grant http:api.example.com
  shardloom deploy files.wasm --key-from whole-path --stream
  shardloom deploy ledger.wasm --require-label disk=nvme
  shardloom deploy shop.wasm --callers token --key-limit '*/=100/s'
  shardloom deploy seats.wasm --host-only release")]
pub struct Deploy {
    /// Component file or project directory. A project is built first if its component is out of date.
    file: PathBuf,
    /// Deploy the existing components of projects without rebuilding them.
    #[arg(long)]
    no_build: bool,
    /// Workload name. Defaults to the name of the project or file.
    #[arg(long)]
    name: Option<String>,
    /// Shard function that maps keys to shards, as a component file or a project directory.
    ///
    /// Pass `built-in` for the default function. If omitted, the workload keeps its current function. A
    /// workload with state accepts a new function only if it uses object scope and no object would move.
    #[arg(long, value_name = "FILE|DIR")]
    shard_function: Option<PathBuf>,
    /// Configuration value that the handler can read. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    config: Vec<(String, String)>,
    /// Resource limit, such as `deadline_ms` or `memory_bytes`. Can be repeated.
    #[arg(long, value_name = "LIMIT=NUMBER", value_parser = parse_key_value)]
    limit: Vec<(String, String)>,
    #[command(flatten)]
    options: DeployOptions,
    /// Deploy as a canary on this percentage of shards.
    ///
    /// The other shards keep the current version until you run `shardloom promote` or `shardloom rollback`.
    #[arg(long, value_name = "PERCENT")]
    canary: Option<CanaryShare>,
    /// Allow only nodes with this label to own shards. Can be repeated.
    ///
    /// The requirement affects all workloads, because all workloads use the same shards. The command says how
    /// many shards will move, and asks for confirmation in a terminal. Nodes without the label can still hold
    /// replicas. Deploying again without this flag removes the requirement.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value, conflicts_with = "canary")]
    require_label: Vec<(String, String)>,
    /// Deploy even if the component has imports that the runtime does not provide. A call fails only if it
    /// uses a missing import.
    #[arg(long)]
    allow_missing_imports: bool,
    /// Do not ask for confirmation before the deploy weakens access, or `--require-label` moves shards.
    #[arg(long, short)]
    yes: bool,
}

impl Deploy {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let limit = |(key, value): (String, String)| {
            let number: u64 = value.parse().with_context(|| format!("--limit {key}={value}"))?;
            Ok((key, number))
        };
        let flags = DeployOptions {
            allow_missing_imports: self.allow_missing_imports,
            config: self.config.into_iter().collect(),
            limits: self.limit.into_iter().map(limit).collect::<anyhow::Result<_>>()?,
            ..self.options
        };
        let policy = if self.no_build { BuildPolicy::Never } else { BuildPolicy::IfNeeded };
        let mut shard_function = self.shard_function;
        let (name, component, options) = if self.file.is_dir() {
            let project = Project::open_as(&self.file, ProjectKind::Workload)?;
            let component = project_component(&self.file, &project, policy).context(NOT_DEPLOYED)?;
            shard_function = shard_function.or_else(|| project.shard_function_path(&self.file));
            (self.name.unwrap_or(project.name), component, project.deploy.merge(flags)?)
        } else {
            let name = self.name.map_or_else(|| name_from_file(&self.file), Ok)?;
            (name, self.file, flags)
        };
        let uses_built_in_function = shard_function.take_if(|path| is_built_in(path)).is_some();
        let shard_function = shard_function
            .map(|path| resolve_component(&path, ProjectKind::ShardFunction, policy).context(NOT_DEPLOYED))
            .transpose()?;
        let labels = self.require_label.into_iter().collect();
        label_notice::announce(&client, &name, &labels, PromptMode::detect(self.yes))?;
        let response = deploy(&client, &name, &component, options, |mut manifest| {
            guard_access(&client, &name, &component, manifest.spec.clone(), PromptMode::detect(self.yes))?;
            manifest.uses_built_in_function = uses_built_in_function;
            let shard_function = shard_function.map(|file| upload(&client, &file, &UploadQuery::default()));
            manifest.spec.shard_function = shard_function.transpose()?;
            Ok(Manifest { require_labels: labels, canary: self.canary, ..manifest })
        })?;
        global.output().print(&response.json, || format_result(&response.value))?;
        // The JSON output already includes the differences.
        if !global.output().is_json() {
            differences::print(&response.value);
        }
        Ok(())
    }
}

/// Guards against a deploy that shortens history, or removes access restrictions because a flag was
/// forgotten.
fn guard_access(
    client: &Client,
    name: &str,
    component: &Path,
    mut spec: WorkloadSpec,
    mode: PromptMode,
) -> anyhow::Result<()> {
    let current = match client.read_resource(&SHOW, name) {
        Err(ClientError::Rejected { problem, .. })
            if problem.is(Code::UnknownWorkload) || problem.is(Code::Forbidden) =>
        {
            return Ok(());
        }
        details => details?.value.workload.spec,
    };
    // A class declares its internal methods itself. The node reports an invalid declaration.
    if let Ok(declared) = DeclaredSettings::from_component(&std::fs::read(component)?) {
        declared.apply(&mut spec);
    }
    let mut changes = access_changes::describe("the deploy", name, &current, &spec);
    if let Some(seconds) = spec.history_seconds.filter(|seconds| Some(*seconds) < current.history_seconds) {
        let points = match seconds {
            0 => "all restore points".to_owned(),
            _ => format!("the restore points older than {seconds} s"),
        };
        changes.push(format!("the deploy changes --history of {name}, which deletes {points}"));
    }
    if changes.is_empty() { Ok(()) } else { mode.guard(&changes.join("\n")) }
}

/// Formats the result of a deploy.
pub(crate) fn format_result(deployment: &Deployed) -> String {
    let Deployed { name, version, canary, confirmed_by, .. } = deployment;
    let confirmation = format!("confirmed by {} node(s)", confirmed_by.len());
    match canary {
        _ if deployment.unchanged => {
            format!("{name} version {version} is already deployed, {confirmation}; nothing was changed")
        }
        None => format!("{name} version {version} is deployed, {confirmation}"),
        Some(share) => format!(
            "{name} version {version} is a canary on {share} of the shards, {confirmation}; monitor it with \
             `shardloom workloads {name}`, then run `shardloom promote {name}` to deploy it to all shards \
             or `shardloom rollback {name}` to cancel it"
        ),
    }
}

/// Uploads a component and switches all nodes to it. `customize` sets the manifest fields that `options` does
/// not cover.
pub(crate) fn deploy(
    client: &Client,
    name: &str,
    component: &Path,
    options: DeployOptions,
    customize: impl FnOnce(Manifest) -> anyhow::Result<Manifest>,
) -> anyhow::Result<ApiResponse<Deployed>> {
    // Validate the options before sending anything.
    options.clone().into_spec(Digest::default())?;
    let query = UploadQuery { allow_missing_imports: options.allow_missing_imports };
    let spec = options.into_spec(upload(client, component, &query)?)?;
    let manifest = customize(Manifest { spec, ..Manifest::default() })?;
    let wait = progress::spinner(format!("compiling and validating {name} on every node"));
    let deploy_result = client.request(&DEPLOY, name, &(), &manifest, LONG_TIMEOUT);
    wait.finish_and_clear();
    Ok(deploy_result?)
}

/// Uploads a shard function or weigher, given as a file or as a project that is built if needed.
pub(crate) fn resolve_and_upload(client: &Client, path: &Path, kind: ProjectKind) -> anyhow::Result<Digest> {
    upload(client, &resolve_component(path, kind, BuildPolicy::IfNeeded)?, &UploadQuery::default())
}

/// Uploads a component and returns its digest.
pub(crate) fn upload(client: &Client, file: &Path, query: &UploadQuery) -> anyhow::Result<Digest> {
    let display_path = file.display();
    let size = std::fs::metadata(file).with_context(|| display_path.to_string())?.len();
    if size > FILE_BYTES_MAX {
        bail!("{display_path} is too large to be a component ({size} bytes)");
    }
    let bytes = std::fs::read(file).with_context(|| display_path.to_string())?;
    if bytes.is_empty() {
        bail!("{display_path} is empty");
    }
    check_node_builds(client, &bytes).with_context(|| display_path.to_string())?;
    let digest = Digest(Sha256::digest(&bytes).into());
    upload_bytes(client, &digest, &bytes, query).with_context(|| display_path.to_string())?;
    Ok(digest)
}

fn name_from_file(file: &Path) -> anyhow::Result<String> {
    let stem = file.file_stem().and_then(|stem| stem.to_str());
    stem.map(str::to_owned)
        .with_context(|| format!("cannot derive a workload name from {}; pass --name", file.display()))
}

pub(crate) fn parse_key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_contain_equals_sign() {
        assert_eq!(parse_key_value("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert!(parse_key_value("=b").is_err());
        assert!(parse_key_value("a").is_err());
    }

    #[test]
    fn name_defaults_to_file_stem() {
        assert_eq!(name_from_file(Path::new("x/word-count.wasm")).unwrap(), "word-count");
    }
}
