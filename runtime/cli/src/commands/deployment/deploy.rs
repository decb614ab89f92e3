//! `shardloom deploy`: uploads components by digest, then switches all nodes to them.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use shardloom_api::components::UploadQuery;
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::canary::CanaryShare;

use super::application::BuiltWorkload;
use super::application_guard::{COPY_ADVICE, guard_application};
use super::consent::with_consent;
use super::label_notice;
use super::submission::Submission;
use crate::client::Client;
use crate::commands::develop::build::wrangler::{PreparedProject, Purpose};
use crate::commands::develop::build::{BuildPolicy, project_component, resolve_component, wrangler};
use crate::deploy_options::DeployOptions;
use crate::global::Global;
use crate::project::{Project, ProjectKind, has_manifest, is_wrangler_project};
use crate::prompt::PromptMode;
use crate::upload::upload;

const NOT_DEPLOYED: &str = "nothing was deployed";

/// Deploy a workload or an application.
///
/// All nodes switch to the new version together. When you deploy a project, flags override the values in its
/// `shardloom.toml`. Lists and tables in that file are extended instead of replaced.
///
/// The workload keeps its access rules (`--callers`, `--key-limit`, `--host-only` and `--require-label`), its
/// scope, its shard function and `--history` unless you set them. Any other setting that you omit returns to
/// its default. Differences from the previous version are printed to standard error, or included in the
/// `--json` output.
///
/// A gateway and the directories in its `workloads` are an application. They are deployed as one release:
/// either all of them change, or none. `--canary` and `--clear` apply to all of them, and `--config` also to
/// the classes that have no `shardloom.toml`. Other flags apply only to the gateway.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom deploy greeter
  shardloom deploy tracker --env staging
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
    /// Environment to deploy to, as defined by `[env.NAME]`.
    ///
    /// It has its own workloads, state and secrets, under names such as `tracker@staging`. For a Wrangler
    /// project, defaults to `CLOUDFLARE_ENV`.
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
    /// Pool function that chooses each key's pool, as a component file or a project directory.
    ///
    /// A matching `--pool-prefix` takes precedence. Requires object scope.
    #[arg(long, value_name = "FILE|DIR")]
    pool_function: Option<PathBuf>,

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
    /// The requirement affects all workloads in the same pools, which share their shards. The command says
    /// how many shards will move, and asks for confirmation in a terminal. Nodes without the label can still
    /// hold replicas.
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
            if workload.spec()?.is_gateway() {
                let name = &workload.name;
                ensure!(
                    base.require_labels.is_empty(),
                    "{name} is a gateway, and runs on every node: omit --require-label"
                );
                ensure!(
                    base.canary.is_none() || workloads.len() > 1,
                    "{name} is a gateway without listed workloads, and runs on every node: omit --canary"
                );
            }
        }
        let force = guard_application(&client, &workloads, self.yes)?;
        for workload in &workloads {
            label_notice::announce(&client, workload, &base.require_labels, mode)?;
        }
        let submission = Submission::upload(&client, &workloads, base, &self.file)?;
        let report = with_consent(self.yes, |accepted| submission.send(&client, force || accepted))?;
        if global.output().is_json() {
            return global.output().print(&report.json, String::new);
        }
        report.print(|_| true);
        Ok(())
    }

    /// Builds everything that the command deploys, and returns the workloads with the gateway last.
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
        let mut workloads = if self.file.is_dir() {
            self.build_project(flags, policy)?
        } else {
            ensure!(self.env.is_none(), "--env needs the directory of a project, whose manifest defines it");
            let name = self.name.clone().map_or_else(|| name_from_file(&self.file), Ok)?;
            vec![BuiltWorkload::new(name, self.file.clone(), flags)]
        };
        if let (Some(path), Some(workload)) = (&self.shard_function, workloads.last_mut()) {
            workload.set_shard_function(path, policy).context(NOT_DEPLOYED)?;
        }
        if let (Some(path), Some(workload)) = (&self.pool_function, workloads.last_mut()) {
            workload.set_pool_function(path, policy).context(NOT_DEPLOYED)?;
        }
        Ok(workloads)
    }

    fn build_project(&self, flags: DeployOptions, policy: BuildPolicy) -> anyhow::Result<Vec<BuiltWorkload>> {
        let is_wrangler = is_wrangler_project(&self.file);
        let purpose = if self.no_build { Purpose::DeployBuilt } else { Purpose::Build };
        let PreparedProject { root, environment, .. } =
            wrangler::prepare(&self.file, self.env.as_deref(), &flags, purpose).context(NOT_DEPLOYED)?;
        let mut projects =
            Project::open_as(&root, ProjectKind::Workload)?.with_listed(&root, environment.as_deref())?;
        let ((_, main), listed) = projects.split_last_mut().context("there is no project")?;
        let name = main.names.full_name(self.name.as_ref().unwrap_or(&main.name));
        ensure!(
            listed.is_empty() || name == main.workload_name(),
            "--name would rename only the gateway, and {name} would replace and share the workloads of {}. \
             {COPY_ADVICE}",
            main.workload_name()
        );
        for (directory, project) in listed {
            if is_wrangler {
                project.apply_flags(wrangler::object_flags(&flags)?)?;
            } else if !has_manifest(directory) {
                project.deploy.config.extend(flags.config.clone());
            }
        }
        main.apply_flags(flags)?;
        if self.shard_function.is_some() {
            main.deploy.shard_function = None;
        }
        if self.pool_function.is_some() {
            main.deploy.pool_function = None;
        }
        if is_wrangler && self.no_build {
            wrangler::ensure_one_revision(&root).context(NOT_DEPLOYED)?;
        }
        let mut workloads = Vec::new();
        for (directory, project) in projects {
            let component = project_component(&directory, &project, policy).context(NOT_DEPLOYED)?;
            let workload = BuiltWorkload::from_project(&directory, project, component, policy);
            workloads.push(workload.context(NOT_DEPLOYED)?);
        }
        if is_wrangler && !self.no_build {
            wrangler::ensure_one_revision(&root).context(NOT_DEPLOYED)?;
        }
        if let Some(main) = workloads.last_mut() {
            main.name = name;
        }
        Ok(workloads)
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
