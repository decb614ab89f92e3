//! `shardloom to-objects`: converts a workload's state from shard scope to object scope.
//!
//! The workload is undeployed, backed up, and then restored on its own with its rows converted. The cluster
//! keeps the original rows until the converted ones are complete.

mod advice;
mod row_mapper;
mod row_pattern;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::Args;
use row_mapper::RowMapper;
use row_pattern::RowPattern;
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::backup::NAMES;
use shardloom_api::operations::{OperationList, OperationSummary, OperationType, StartOperation};
use shardloom_api::restore::Begin;
use shardloom_api::status::STATUS;
use shardloom_backup::dir::BackupDir;
use shardloom_backup::parallel::map_shards;
use shardloom_objects::key_layout::split_bucket_and_key;
use shardloom_objects::limits::WriteLimits;
use shardloom_objects::quota;
use shardloom_objects::scope_migration::ScopeMigration;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::saved::{SavedVersion, SavedWorkload, SavedWorkloadState};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::pools::Pools;

use super::backup;
use super::backup::contents;
use super::backup::conversion_plan::ConversionPlan;
use super::restore::partial;
use super::restore::steps::{RowSource, VerifiedBackup};
use crate::client::{Client, ClientError};
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::{operation_client, output};

/// Convert a workload from shard scope to object scope.
///
/// Each row moves to the object whose key appears in the row's name. The row keeps its name, but is then
/// accessible only to that object.
///
/// The command first checks every row while the workload is still serving. It then undeploys the workload,
/// backs up the cluster, and deploys a new version with `--state-scope object`. To resume an interrupted
/// conversion, run the same command again.
///
/// In a pattern, `{key}` matches the object's key, `\0` matches a zero byte, and a leading or trailing `*`
/// matches any text. If you give no patterns, rows must be named `{key}` or `{key}\0*`, or be in buckets
/// named `*/{key}`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom to-objects carts ./carts-by-shard
  shardloom to-objects accounts ./before --row 'balance {key}' --row 'notes {key}' --check")]
pub struct ToObjects {
    /// Workload name.
    name: String,
    /// Directory for the backup. It must be empty or not exist.
    directory: PathBuf,
    /// Pattern for row names. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    row: Vec<RowPattern>,
    /// Pattern for bucket names. All rows in a matching bucket move to the same object. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    bucket: Vec<RowPattern>,
    /// Check that every row maps to an object, without changing anything.
    #[arg(long)]
    check: bool,
    /// Do not prompt for confirmation. When not run in a terminal, the command warns and proceeds.
    #[arg(long, short)]
    yes: bool,
}

/// A conversion whose workload is undeployed.
struct Conversion {
    plan: ConversionPlan,
    directory: BackupDir,
    operation: u64,
    /// Whether an abort would leave the workload without state.
    abort_deletes_state: bool,
}

/// The result of converting the rows of one shard, computed before anything changes.
#[derive(Default)]
struct ShardPreview {
    rescoping: ScopeMigration,
    objects: BTreeSet<String>,
    bytes: u64,
}

impl ToObjects {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        self.run_since(global, &client, &operation_client::list(&client)?)
    }

    /// Runs the command. It does not start a conversion if the workload has changed since `known_operations`
    /// was read.
    pub(crate) fn run_since(
        mut self,
        global: &Global,
        client: &Client,
        known_operations: &OperationList,
    ) -> anyhow::Result<()> {
        let name = &self.name.clone();
        let Conversion { plan, directory, operation, abort_deletes_state } = match self
            .find_interrupted(known_operations)?
        {
            Some(conversion) => {
                self.apply_default_patterns(&conversion.plan.kept)?;
                if let Some(running) = known_operations.get(conversion.operation) {
                    ensure!(running.options == self.options(), self.changed_patterns_advice(running));
                }
                conversion
            }
            None => {
                let (plan, senders) = self.plan(client)?;
                self.apply_default_patterns(&plan.kept)?;
                let objects = self.count_objects(client, &plan.kept)?;
                if self.check {
                    let message = || {
                        format!(
                            "every row of {name} belongs to one of {objects} object(s); nothing was changed"
                        )
                    };
                    return global.output().print(&json!({ "name": name, "objects": objects }), message);
                }
                ConversionPlan::check_directory(&self.directory)?;
                self.confirm(objects, &senders)?;
                self.start(client, known_operations, plan)?
            }
        };
        operation_client::announce(operation);
        if directory.is_unfinished() {
            let deployed_names = BTreeMap::from([(name.clone(), SavedWorkloadState::Deployed(plan.kept))]);
            backup::write_backup(client, &directory, backup::BackupScope::CLUSTER, &deployed_names)
                .map_err(|error| self.explain_failure(client, operation, error))?;
        }
        let backup = VerifiedBackup::open(&self.directory, None);
        // Another backup at this path would replace the workload's state with the wrong rows.
        let backup = directory.ensure_in_place().and(backup);
        let backup = backup.map_err(|error| self.explain_failure(client, operation, error))?;
        let (version, rows) = self.restore_converted(client, &backup, operation, abort_deletes_state)?;
        ConversionPlan::remove(&directory)?;
        let follow_up = backup.follow_up(client, &BTreeMap::from([(name.clone(), SavedWorkloadState::Rows)]));
        let path = self.directory.display();
        let backup_note = match directory.ensure_present(&backup.manifest) {
            Ok(()) => format!("The original state is backed up in {path}"),
            Err(_) => format!("The backup in {path} was moved or deleted. If it is lost, take a new one"),
        };
        global.output().print(
            &json!({ "name": name, "version": version, "rows": rows, "paused": follow_up.paused }),
            || {
                format!(
                    "converted {name} to object scope as version {version}. {backup_note}{}",
                    follow_up.instructions()
                )
            },
        )
    }

    /// Returns the conversion that an earlier run with this directory left unfinished. Fails if another
    /// operation locks the workload, or if that run is still using the directory.
    fn find_interrupted(&self, known_operations: &OperationList) -> anyhow::Result<Option<Conversion>> {
        let plan = ConversionPlan::read(&self.directory).filter(|plan| !self.check && plan.name == self.name);
        let holder =
            known_operations.running().find(|operation| operation.summary.workloads.contains(&self.name));
        let Some(holder) = holder else { return Ok(None) };
        let Some(plan) = plan.filter(|plan| Some(plan.token) == holder.token) else {
            let OperationSummary { id, kind, .. } = &holder.summary;
            ensure!(
                !self.check,
                "{} cannot be checked while operation {id} ({kind}) locks it. Wait for it to finish. If it \
                 was interrupted, run `shardloom operations resume {id}`",
                self.name
            );
            bail!(
                "{} is locked by operation {id} ({kind}), which this command cannot resume. Wait for \
                 it to finish, or resume it with its own directory. {}",
                self.name,
                operation_client::lost_directory_advice(holder)
            );
        };
        Ok(Some(Conversion {
            plan,
            directory: BackupDir::lock(&self.directory)?,
            operation: holder.summary.id,
            abort_deletes_state: holder.abort_deletes_state(),
        }))
    }

    /// Returns the patterns as command-line options.
    fn options(&self) -> Vec<String> {
        let rows = self.row.iter().map(|pattern| format!("--row={}", pattern.source));
        rows.chain(self.bucket.iter().map(|pattern| format!("--bucket={}", pattern.source))).collect()
    }

    /// Stores the plan and undeploys the workload, unless the workload has changed since it was checked.
    fn start(
        &self,
        client: &Client,
        known_operations: &OperationList,
        mut plan: ConversionPlan,
    ) -> anyhow::Result<Conversion> {
        let invocation = operation_client::invocation(known_operations, &self.directory, self.options());
        plan.options = self.options();
        let directory = plan.save(client, &self.directory)?;
        let request = StartOperation {
            kind: OperationType::ToObjects,
            token: plan.token,
            workload: Some(self.name.clone()),
            invocation,
        };
        match operation_client::start(client, &request) {
            Ok(operation) => Ok(Conversion { plan, directory, operation, abort_deletes_state: false }),
            Err(error) => {
                // After any other error the operation may be running, and needs its plan.
                let is_rejected = matches!(error.downcast_ref(), Some(ClientError::Rejected { problem, .. })
                    if problem.is(Code::Refused) || problem.is(Code::UnknownWorkload));
                if is_rejected && ConversionPlan::remove(&directory).is_ok() {
                    directory.discard();
                }
                Err(error)
            }
        }
    }

    /// Applies the default patterns if none were given.
    fn apply_default_patterns(&mut self, saved_workload: &SavedWorkload) -> anyhow::Result<()> {
        if self.row.is_empty() && self.bucket.is_empty() {
            // Every name matches `{key}`, and only the built-in shard function can rule out a wrong key.
            ensure!(
                current_spec(saved_workload)?.shard_function.is_none(),
                "{} has a custom shard function; use --row or --bucket to specify where the key appears in \
                 its row names",
                self.name
            );
            let parse = |pattern: &str| pattern.parse().expect("the pattern is valid");
            (self.row, self.bucket) = (vec![parse("{key}"), parse("{key}\\0*")], vec![parse("*/{key}")]);
        }
        Ok(())
    }

    /// Warns about the workloads in `senders`, and asks for confirmation if interactive.
    fn confirm(&self, objects: usize, senders: &[String]) -> anyhow::Result<()> {
        let name = &self.name;
        if !senders.is_empty() {
            output::print_stderr(format!(
                "shardloom: {} cannot send to {name} during the conversion; check `shardloom messages NAME \
                 --dead-letters` afterwards",
                senders.join(", ")
            ));
        }
        PromptMode::detect(self.yes).guard(&format!(
            "{name} will be split into {objects} object(s), each with access to only its own rows. The \
             workload will be offline until the conversion completes. If this command is interrupted, or \
             overlaps a restore or another conversion, it stays offline until you resume or abort the operation."
        ))
    }

    /// Returns the plan for the deployed workload, and the other workloads that may send it messages.
    fn plan(&self, client: &Client) -> anyhow::Result<(ConversionPlan, Vec<String>)> {
        let (name, status) = (&self.name, client.read(&STATUS)?.value);
        let mut names = client.read(&NAMES)?.value;
        let Some(SavedWorkloadState::Deployed(saved_workload)) =
            names.remove(name).map(|saved_workload| saved_workload.0)
        else {
            bail!("workload {name:?} not found; run `shardloom workloads` to list workloads");
        };
        ensure!(saved_workload.canary.is_none(), "{name} has a canary: promote it or roll it back first");
        let grant = Grant::Call { workload: name.clone() };
        names.retain(|_, other| match &other.0 {
            SavedWorkloadState::Deployed(other) => {
                current_spec(other).is_ok_and(|spec| spec.grants.contains(&grant))
            }
            _ => false,
        });
        let plan = ConversionPlan {
            cluster: status.cluster_id,
            name: name.clone(),
            kept: saved_workload,
            token: operation_client::random_token()?,
            options: Vec::new(),
        };
        Ok((plan, names.into_keys().collect()))
    }

    /// Counts the objects. Fails if a row has no object, or if the converted rows would exceed `state_bytes`.
    fn count_objects(&self, client: &Client, saved_workload: &SavedWorkload) -> anyhow::Result<usize> {
        let (name, pools) = (&self.name, client.read(&STATUS)?.value.pool_table());
        let mapper = self.row_mapper(saved_workload, &pools)?;
        let shards = map_shards(0..pools.shard_count(), |shard| {
            let preview = contents::fold_rows(client, shard, |preview: &mut ShardPreview, row| {
                let (workload, key) = row.split_key()?;
                if workload != name {
                    return Ok(());
                }
                if split_bucket_and_key(&key).is_some() {
                    preview.objects.insert(mapper.object_key(shard, &key)?);
                }
                let converted_row =
                    preview.rescoping.convert_row(key, row.value, |key| mapper.object_key(shard, key))?;
                preview.bytes += metered_bytes(&converted_row);
                Ok(())
            })?;
            Ok((preview.objects.len(), preview.bytes + metered_bytes(&preview.rescoping.finish()?)))
        });
        let shards = shards.context("nothing was changed")?;
        let fullest = shards.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        let limit = WriteLimits::from_workload(&current_spec(saved_workload)?.limits).state_bytes;
        ensure!(
            fullest <= limit,
            "{name} would store {fullest} bytes on one shard after the conversion, over its limit of {limit}, because \
             each row grows by its object's key. Nothing was changed. Deploy it with a higher --limit state_bytes first"
        );
        Ok(shards.iter().map(|(objects, _)| objects).sum())
    }

    fn row_mapper(&self, saved_workload: &SavedWorkload, pools: &Pools) -> anyhow::Result<RowMapper<'_>> {
        let spec = current_spec(saved_workload)?;
        ensure!(spec.state_scope == StateScope::Shard, "{} already uses object scope", self.name);
        let name = spec.pools.fallback();
        let pool = pools.get(name).filter(|_| spec.shard_function.is_none());
        let shards = pool.map(|pool| spec.pools.shards_in(name, pool).collect());
        Ok(RowMapper { args: self, shards })
    }

    /// Restores the workload with its rows converted. Returns the new version and the number of rows.
    fn restore_converted(
        &self,
        client: &Client,
        backup: &VerifiedBackup,
        operation: u64,
        abort_deletes_state: bool,
    ) -> anyhow::Result<(u64, u64)> {
        let name = &self.name;
        let Some(SavedWorkloadState::Deployed(mut saved_workload)) = backup.names().remove(name) else {
            bail!("{} does not contain a backup of {name}", self.directory.display());
        };
        let mapper = self.row_mapper(&saved_workload, &backup.manifest.pools())?;
        let mut spec = current_spec(&saved_workload)?.clone();
        spec.state_scope = StateScope::Object;
        let version = saved_workload.newest + 1;
        // Drop the old versions, because a rollback cannot return to shard scope.
        saved_workload.versions = vec![SavedVersion { version, before: None, spec }];
        (saved_workload.current, saved_workload.newest) = (version, version);
        let names = BTreeMap::from([(name.clone(), SavedWorkloadState::Deployed(saved_workload))]);
        let spool = match mapper.convert(backup) {
            // A row that matches no pattern can be written between the check and the undeploy.
            Err(error) if !abort_deletes_state => {
                operation_client::abort(client, operation)
                    .with_context(|| format!("{error:#}; aborting failed"))?;
                return Err(
                    error.context(format!("the conversion was aborted, and {name} is serving as before"))
                );
            }
            spool => spool.map_err(|error| self.explain_failure(client, operation, error))?,
        };
        let rows_of: &RowSource<'_> = &|shard, sink| spool.read(shard, sink);
        let begin = Begin { operation: Some(operation), ..partial::begin_request(backup, &names) };
        let rows = partial::expected_contents(backup, rows_of)
            .and_then(|expected| partial::restore_rows(client, backup, &begin, &expected, rows_of))
            .map_err(|error| self.explain_failure(client, operation, error))?;
        Ok((version, rows))
    }
}

fn current_spec(saved_workload: &SavedWorkload) -> anyhow::Result<&WorkloadSpec> {
    Ok(&saved_workload.version(saved_workload.current).context("the workload has no current version")?.spec)
}

fn metered_bytes(rows: &[(Bytes, Bytes)]) -> u64 {
    rows.iter().map(|(key, value)| quota::metered_bytes(key, value)).sum()
}
