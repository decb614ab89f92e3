//! `shardloom deploy`: uploads components by digest, then switches the workload on all nodes.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use shardloom_api::components::UploadQuery;
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_api::workloads::Deploy as Deployed;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::canary::CanaryShare;

use super::application::{BuiltWorkload, describe_interruption};
use super::application_guard::{COPY_ADVICE, guard_application};
use super::{differences, label_notice};
use crate::client::Client;
use crate::commands::develop::build::wrangler::Purpose;
use crate::commands::develop::build::{BuildPolicy, project_component, resolve_component, wrangler};
use crate::deploy_options::DeployOptions;
use crate::global::Global;
use crate::output;
use crate::project::{Project, ProjectKind};
use crate::prompt::PromptMode;
use crate::upload::upload;

const NOT_DEPLOYED: &str = "nothing was deployed";

/// Deploy a component as a workload.
///
/// All nodes switch to the new version together. When you deploy a project, flags override the values in its
/// `shardloom.toml`. Lists and tables in that file are extended instead of replaced.
///
/// The workload keeps its access rules (`--callers`, `--key-limit`, `--host-only` and `--require-label`), its
/// scope, its shard function and `--history` unless you set them. Any other setting that you omit returns to
/// its default. Differences from the previous version are printed to standard error, or included in the
/// `--json` output.
///
/// If the project is a gateway, the projects in its `workloads` are deployed first, one at a time. Flags
/// apply only to the gateway, except `--clear`.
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
    /// Environment of a Wrangler project. Defaults to `CLOUDFLARE_ENV`.
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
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
    /// replicas.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value, conflicts_with = "canary")]
    require_label: Vec<(String, String)>,
    /// Remove all rules of this kind that earlier deploys have set. Can be repeated.
    #[arg(long, value_name = "RULE")]
    clear: Vec<RuleKind>,
    /// Deploy even if the component has imports that the runtime does not provide. A call fails only if it
    /// uses a missing import.
    #[arg(long)]
    allow_missing_imports: bool,
    /// Do not ask for confirmation before the deploy deletes history, may break a gateway's application,
    /// or moves shards for `--require-label`.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum RuleKind {
    KeyLimit,
    HostOnly,
    RequireLabel,
}

impl RuleKind {
    fn field(self) -> InheritedField {
        match self {
            RuleKind::KeyLimit => InheritedField::KeyLimits,
            RuleKind::HostOnly => InheritedField::HostOnly,
            RuleKind::RequireLabel => InheritedField::RequireLabels,
        }
    }
}

impl Deploy {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let workloads = self.build()?;
        let mode = PromptMode::detect(self.yes);
        let base = Manifest {
            require_labels: self.require_label.into_iter().collect(),
            canary: self.canary,
            stated_defaults: self.clear.into_iter().map(RuleKind::field).collect(),
            ..Manifest::default()
        };
        for workload in &workloads {
            let spec = workload.spec()?;
            if spec.is_gateway() {
                ensure!(
                    base.canary.is_none() && base.require_labels.is_empty(),
                    "{} is a gateway, and runs on every node: omit --canary and --require-label",
                    workload.name
                );
            }
        }
        let force = guard_application(&client, &workloads, self.yes)?;
        for workload in &workloads {
            label_notice::announce(&client, &workload.name, &base.require_labels, mode)?;
        }
        let mut done = Vec::new();
        for workload in &workloads {
            let response = workload.deploy(&client, base.clone(), force).inspect_err(|_| {
                if workloads.len() > 1 {
                    output::print_stderr(describe_interruption(&done, &workloads[done.len()..]));
                }
            })?;
            // The JSON output includes the differences.
            if !global.output().is_json() {
                global.output().print(&response.json, || {
                    format_result(&response.value) + &workload.format_urls(&client)
                })?;
                differences::print(&response.value);
            }
            done.push(response);
        }
        if let (true, Some(mut last), Some(workload)) =
            (global.output().is_json(), done.pop(), workloads.last())
        {
            if workload.spec()?.is_gateway() {
                last.json["urls"] = workload.urls(&client).into();
                last.json["workloads"] = done.into_iter().map(|response| response.json).collect();
            }
            global.output().print(&last.json, String::new)?;
        }
        Ok(())
    }

    /// Builds everything that the command deploys, and returns the workloads in order.
    fn build(&self) -> anyhow::Result<Vec<BuiltWorkload>> {
        let limit = |(key, value): &(String, String)| {
            let number: u64 = value.parse().with_context(|| format!("--limit {key}={value}"))?;
            Ok((key.clone(), number))
        };
        let flags = DeployOptions {
            allow_missing_imports: self.allow_missing_imports,
            config: self.config.iter().cloned().collect(),
            limits: self.limit.iter().map(limit).collect::<anyhow::Result<_>>()?,
            ..self.options.clone()
        };
        let policy = if self.no_build { BuildPolicy::Never } else { BuildPolicy::IfNeeded };
        let mut shard_function = self.shard_function.clone();
        let mut workloads = Vec::new();
        let (name, component, options) = if self.file.is_dir() {
            let purpose = if self.no_build { Purpose::DeployBuilt } else { Purpose::Build };
            let prepared = wrangler::prepare(&self.file, self.env.as_deref(), &flags, purpose);
            let root = prepared.context(NOT_DEPLOYED)?.root;
            let mut listed = Project::open_as(&root, ProjectKind::Workload)?.with_listed(&root)?;
            let (directory, project) = listed.pop().context("there is no project")?;
            let name = self.name.clone().unwrap_or_else(|| project.name.clone());
            ensure!(
                listed.is_empty() || name == project.name,
                "--name would rename only the gateway, and {name} would replace and share the workloads of {}. \
                 {COPY_ADVICE}",
                project.name
            );
            if wrangler::is_project(&self.file) && self.no_build {
                wrangler::ensure_one_revision(&root).context(NOT_DEPLOYED)?;
            }
            for (directory, mut project) in listed {
                if wrangler::is_project(&self.file) {
                    project.deploy = project.deploy.merge(wrangler::object_flags(&flags)?)?;
                }
                workloads
                    .push(BuiltWorkload::from_project(&directory, project, policy).context(NOT_DEPLOYED)?);
            }
            let component = project_component(&directory, &project, policy).context(NOT_DEPLOYED)?;
            if wrangler::is_project(&self.file) && !self.no_build {
                wrangler::ensure_one_revision(&root).context(NOT_DEPLOYED)?;
            }
            shard_function = shard_function.or_else(|| project.shard_function_path(&directory));
            (name, component, project.deploy.merge(flags)?)
        } else {
            wrangler::check_environment(&self.file, self.env.as_deref())?;
            (self.name.clone().map_or_else(|| name_from_file(&self.file), Ok)?, self.file.clone(), flags)
        };
        workloads.push(
            BuiltWorkload::new(name, component, options, shard_function, policy).context(NOT_DEPLOYED)?,
        );
        Ok(workloads)
    }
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

/// Uploads a shard function or weigher, given as a file or as a project that is built if needed.
pub(crate) fn resolve_and_upload(client: &Client, path: &Path, kind: ProjectKind) -> anyhow::Result<Digest> {
    upload(client, &resolve_component(path, kind, BuildPolicy::IfNeeded)?, &UploadQuery::default())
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
