//! `shardloom reshard`: moves a running workload's objects to a new layout.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use indicatif::HumanBytes;
use serde_json::Value;
use shardloom_api::pools::{PoolMove, RESHARD, ReshardReport, ReshardRequest};
use shardloom_api::workloads::{LIST, SHOW};
use shardloom_protocol::layout::PoolLayout;

use crate::client::Client;
use crate::commands::deployment::deploy::resolve_and_upload;
use crate::commands::develop::build::wrangler::{self, PreparedProject, Purpose};
use crate::deploy_options::{DeployOptions, parse_pool_prefix};
use crate::global::Global;
use crate::progress;
use crate::project::{Project, ProjectKind, is_built_in};

/// The node ends a reshard that makes no progress, so this only has to exceed the longest copy.
const RESHARD_TIMEOUT: Duration = Duration::from_hours(24);
/// The value of `--pool-function` that removes the function.
const NO_FUNCTION: &str = "none";

/// Move a workload to other pools, shards or another function.
///
/// The workload then uses all shards of its pools. Its writes wait while its objects are copied, and other
/// workloads continue. If the command fails, the workload continues with its old layout. Requires object
/// scope.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom reshard carts --dry-run
  shardloom reshard carts --pool-prefix acme:=acme
  shardloom reshard ./shop")]
pub struct Reshard {
    /// A workload, or a project's directory, such as `./shop`, whose manifest states the layouts.
    #[arg(value_name = "NAME|DIR")]
    target: String,
    /// The project's environment.
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    #[command(flatten)]
    changes: Changes,
    /// Only show what would move, and the expected pause.
    #[arg(long)]
    dry_run: bool,
    /// Seconds for which running calls and undelivered messages may delay the copy. The default is 5.
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u16>,
    /// Drop the idempotency records that do not fit on the new shards, instead of failing.
    ///
    /// A retry of one of their calls then runs again.
    #[arg(long)]
    drop_idempotency_records: bool,
}

/// The parts of a layout to change. All others stay.
#[derive(Args, Default, PartialEq)]
struct Changes {
    /// Pool of the keys for which no prefix or function chooses one.
    #[arg(long, value_name = "POOL")]
    pool: Option<String>,
    /// Put the keys with a prefix into a pool. `PREFIX=` removes a prefix. Can be repeated.
    #[arg(long, value_name = "PREFIX=POOL", value_parser = parse_pool_prefix)]
    pool_prefix: Vec<(String, String)>,
    /// Pool function, as a component file or a project directory, or `none`.
    #[arg(long, value_name = "FILE|DIR")]
    pool_function: Option<PathBuf>,
    /// Shard function, as a component file or a project directory, or `built-in`.
    #[arg(long, value_name = "FILE|DIR")]
    shard_function: Option<PathBuf>,
}

impl Reshard {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let (client, output) = (global.client()?, global.output());
        let requests = if self.target.contains('/') || self.target.starts_with('.') {
            self.project_requests(&client)?
        } else {
            ensure!(self.env.is_none(), "--env needs the directory of a project, whose manifest defines it");
            let current = client.read_resource(&SHOW, &self.target)?.value.workload.spec.pools;
            vec![(self.target.clone(), self.changes.to_request(&client, current)?)]
        };
        let mut reports = serde_json::Map::new();
        for (name, request) in requests {
            let wait_ms = self.wait.map(|seconds| u32::from(seconds) * 1_000);
            let request = ReshardRequest {
                dry_run: self.dry_run,
                drop_idempotency_records: self.drop_idempotency_records,
                wait_ms,
                ..request
            };
            let spinner = progress::spinner(format!("resharding {name}"));
            let response = client.request(&RESHARD, &name, &(), &request, RESHARD_TIMEOUT);
            spinner.finish_and_clear();
            let response = response?;
            if !output.is_json() {
                output.print(&response.json, || format_report(&name, &response.value, self.dry_run))?;
            }
            reports.insert(name, response.json);
        }
        if output.is_json() { output.print(&Value::Object(reports), String::new) } else { Ok(()) }
    }

    /// Returns a request for each of the project's deployed workloads that has state.
    fn project_requests(&self, client: &Client) -> anyhow::Result<Vec<(String, ReshardRequest)>> {
        ensure!(
            self.changes == Changes::default(),
            "a project's manifest states its layout: change it there, or name a workload"
        );
        let (root, deployed) = (Path::new(&self.target), client.read(&LIST)?.value);
        let PreparedProject { root, environment, .. } =
            wrangler::prepare(root, self.env.as_deref(), &DeployOptions::default(), Purpose::DeployBuilt)?;
        let projects =
            Project::open_as(&root, ProjectKind::Workload)?.with_listed(&root, environment.as_deref())?;
        let mut requests = Vec::new();
        for (directory, project) in projects {
            let name = project.workload_name();
            let Some(workload) =
                deployed.iter().find(|workload| workload.name == name && !workload.spec.is_gateway())
            else {
                continue;
            };
            let rule = project.deploy.pool_rule().unwrap_or_else(|| workload.spec.pools.clone());
            let changes = Changes {
                pool_function: project.pool_function_path(&directory),
                shard_function: project.shard_function_path(&directory),
                ..Changes::default()
            };
            requests.push((name, changes.to_request(client, rule)?));
        }
        ensure!(!requests.is_empty(), "{} has no deployed workload with objects", self.target);
        Ok(requests)
    }
}

impl Changes {
    /// Uploads the functions, and applies the changes to `rule`.
    fn to_request(&self, client: &Client, mut rule: PoolLayout) -> anyhow::Result<ReshardRequest> {
        rule.pool = self.pool.clone().or(rule.pool);
        match self.pool_function.as_deref() {
            Some(path) if path == Path::new(NO_FUNCTION) => rule.function = None,
            Some(path) => {
                rule.function = Some(resolve_and_upload(client, path, ProjectKind::PoolFunction)?);
            }
            None => {}
        }
        for (prefix, pool) in &self.pool_prefix {
            if pool.is_empty() {
                ensure!(rule.prefixes.remove(prefix).is_some(), "the workload has no prefix {prefix:?}");
            } else {
                rule.prefixes.insert(prefix.clone(), pool.clone());
            }
        }
        let file = self.shard_function.as_deref().filter(|path| !is_built_in(path));
        Ok(ReshardRequest {
            pools: Some(rule),
            shard_function: file
                .map(|path| resolve_and_upload(client, path, ProjectKind::ShardFunction))
                .transpose()?,
            built_in_shard_function: self.shard_function.as_deref().is_some_and(is_built_in),
            ..ReshardRequest::default()
        })
    }
}

fn format_report(name: &str, report: &ReshardReport, is_dry_run: bool) -> String {
    let ReshardReport { objects, moved_objects, from_shards, to_shards, dropped_records, .. } = *report;
    if report.unchanged {
        return format!("{name} already has this layout, with {to_shards} shard(s)\n");
    }
    let (moved, waited) =
        if is_dry_run { ("would move", "would wait about") } else { ("moved", "waited for") };
    let mut text = format!(
        "{name}: {moved} {moved_objects} of {objects} object(s) ({}), from {from_shards} to {to_shards} shard(s); \
         writes {waited} {:.1} s\n",
        HumanBytes(report.moved_bytes),
        Duration::from_millis(report.pause_ms).as_secs_f64(),
    );
    for PoolMove { from, to, objects } in &report.pool_moves {
        text += &format!("{objects} object(s) from pool {from} to pool {to}\n");
    }
    if dropped_records > 0 {
        text += &format!("{dropped_records} idempotency record(s) did not fit\n");
    }
    text
}
