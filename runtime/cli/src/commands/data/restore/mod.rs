//! `shardloom restore`: restores a whole backup into an empty cluster, or part of one into a running cluster.
//!
//! A restore is reported as successful only after every row has been read back and compared.

mod config;
mod full;
mod object;
pub(super) mod partial;
pub(crate) mod past;
pub(super) mod reshard;
mod rewind;
mod saved_object;
mod selector;
pub(super) mod spool;
pub(super) mod steps;
mod versions;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use serde_json::json;
use shardloom_api::calendar;
use shardloom_api::operations::OperationList;
use shardloom_api::status::{STATUS, Status};
use shardloom_protocol::grant::Grant;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use super::backup::describe_partial;
use crate::application_members::{ApplicationFlag, Member, Members};
use crate::client::Client;
use crate::commands::durable_objects;
use crate::global::Global;
use crate::prompt::{PromptMode, require_consent};
use crate::{operation_client, output};
use full::RestoreJob;
use past::{PastFlags, undo_hint};
use reshard::FunctionOverride;
use saved_object::SavedObject;
use selector::ObjectSelector;
use steps::VerifiedBackup;

/// Restore data from a backup, or an object from its history.
///
/// The backup is validated before anything is written, and every restored row is read back and verified. All
/// workloads then start at the same time. Their versions, canaries and required labels are also restored.
/// Deploys are blocked until the restore completes. To resume an interrupted restore, run the same command
/// again.
///
/// A full restore never overwrites data. It requires an empty cluster. Any settings that you have already
/// changed on the target cluster are kept.
///
/// Object-scoped workloads can be restored into a cluster with another number of shards, or under another
/// shard function. This needs temporary space in `TMPDIR` of about the backup's size.
///
/// `--workload` replaces the state and versions of one workload, `--app` those of all workloads that an
/// application has in the backup, and `--key` the state of one object. The rest of the cluster keeps serving.
/// Writes made to them since the backup are lost, so take a new backup first. A workload keeps its old state
/// until the new one is complete, and keeps its access rules in addition to those in the backup.
///
/// Without a backup, `--at`, `--before-version` or `--point` rewinds the values, database and timers of one
/// object. The command prints the restore point that undoes the rewind.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom restore ./backup-monday
  shardloom restore s3://acme-backups/production
  shardloom restore ./backup-monday --app tracker
  shardloom restore ./backup-monday --workload carts
  shardloom restore ./backup-monday --workload carts --key customer-7
  shardloom restore --workload carts --key customer-7 --at 10m --as customer-7-copy
  shardloom restore --workload carts --key customer-7 --before-version 12
  shardloom restore ./backup-monday --workload carts --shard-function carts=by-tenant.wasm
  shardloom restore ./backup-monday --no-deploy
  shardloom restore --abort")]
pub struct Restore {
    /// Backup directory, `s3://BUCKET/PREFIX` for the newest backup there, or `s3://BUCKET/PREFIX/ID`.
    ///
    /// A backup in a bucket is first downloaded to `TMPDIR`. See `shardloom backup --help` for the
    /// credentials.
    #[arg(value_name = "BACKUP", required_unless_present_any = ["abort", "past"])]
    #[arg(conflicts_with_all = ["backup", "point", "before_version"])]
    directory: Option<PathBuf>,
    /// Restore only this workload, replacing its current state. Can be repeated.
    #[arg(long, value_name = "NAME", conflicts_with = "app")]
    workload: Vec<String>,
    #[command(flatten)]
    application: ApplicationFlag,
    /// Restore only the object with this key, including its values, timers, messages and idempotency records.
    #[arg(long, requires = "workload", conflicts_with = "app")]
    key: Option<String>,
    #[command(flatten)]
    past: PastFlags,
    /// Copy the object's values and database to this empty key, and leave the object itself unchanged.
    #[arg(long = "as", value_name = "KEY", requires = "key")]
    copy_key: Option<String>,
    /// Rewind even if the history has no space for the current state, so that the rewind cannot be undone.
    #[arg(long, requires = "key", conflicts_with_all = ["directory", "backup", "copy_key"])]
    force: bool,
    /// Place the objects of a workload with another shard function. Can be repeated.
    ///
    /// FILE is a component, a project directory or `built-in`. The function applies to all restored versions
    /// of the workload.
    #[arg(long, value_name = "WORKLOAD=FILE", conflicts_with = "key")]
    shard_function: Vec<FunctionOverride>,
    /// Do not prompt for confirmation.
    ///
    /// Outside a terminal, the command prints a warning and proceeds without this option, unless the restore
    /// could lose messages of other workloads. `--workload` with `--shard-function` also requires it if the
    /// workload is fenced, but the backup was not taken under that fence.
    #[arg(long, short)]
    yes: bool,
    /// Restore state without deploying workloads.
    ///
    /// Use this if the components cannot run on the cluster, or if its nodes do not match a workload's
    /// `--require-label`. With `--workload`, the deployed version is kept.
    #[arg(long)]
    no_deploy: bool,
    /// Accept a backup that lacks shards. The restored workloads have no state on those shards.
    #[arg(long)]
    allow_partial: bool,
    /// Abort an interrupted restore, delete the data it restored, and release its locks.
    #[arg(long, conflicts_with_all = ["directory", "past", "no_deploy", "workload", "app", "shard_function"])]
    abort: bool,
}

impl Restore {
    pub(crate) fn run(mut self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        ensure!(
            self.past.backup.is_none() || self.key.is_some(),
            "--backup restores one object: pass --workload and --key"
        );
        if let [workload] = &self.workload[..]
            && let Some(destination) = self.copy_key.as_ref().or(self.key.as_ref())
        {
            durable_objects::check_key(&client, workload, destination)?;
        }
        self.directory = self.directory.or(self.past.backup.take());
        self.past.backup.clone_from(&self.directory);
        if self.past.moment().is_some() || self.copy_key.is_some() {
            let ([workload], Some(key)) = (&self.workload[..], &self.key) else {
                bail!(
                    "--at, --before-version, --point and --as restore one object: pass one --workload and --key"
                );
            };
            if let Some(copy_key) = &self.copy_key {
                return rewind::copy(global, &client, &self.past.read(global, workload, key)?, copy_key);
            }
            if self.directory.is_none() {
                if let Some(version) = self.past.before_version {
                    rewind::warn_if_deployed(&client, workload, version)?;
                }
                return rewind::rewind(
                    global,
                    &client,
                    &self.past,
                    workload,
                    key,
                    self.force,
                    PromptMode::detect(self.yes),
                );
            }
        }
        self.run_since(global, &client, &operation_client::list(&client)?)
    }

    /// Runs the command. It changes no workload that has changed since `known_operations` was read.
    pub(crate) fn run_since(
        mut self,
        global: &Global,
        client: &Client,
        known_operations: &OperationList,
    ) -> anyhow::Result<()> {
        let Some(path) = &self.directory else {
            return abort_restore(client, global, known_operations, PromptMode::detect(self.yes));
        };
        let mut options = Vec::from_iter(self.no_deploy.then(|| "--no-deploy".to_owned()));
        options.extend(self.shard_function.iter().map(FunctionOverride::to_option));
        options.extend(self.allow_partial.then(|| "--allow-partial".to_owned()));
        // A whole restore goes into a new cluster, whose own scheduled backups are empty.
        let cluster = client.read(&STATUS)?.value.cluster_id;
        let object = self.workload.first().zip(self.key.as_ref()).map(|(workload, key)| ObjectSelector {
            workload,
            key,
            unix_ms: self.past.unix_ms(),
        });
        let is_whole = self.workload.is_empty() && self.application.app.is_none();
        let mut backup = VerifiedBackup::open_part(path, (!is_whole).then_some(&cluster), object)?;
        ensure!(
            !backup.manifest.is_partial() || self.allow_partial,
            "the backup is {}; nothing was changed. To restore it without their state, add --allow-partial",
            describe_partial(&backup.manifest.missing_shards)
        );
        if backup.location != *path {
            output::print_stderr(format!("shardloom: using the backup {}", backup.location.display()));
        }
        let invocation = operation_client::invocation(known_operations, &backup.location, options);
        let mut names = backup.names();
        if let Some(application) = &self.application.app {
            let is_own_backup = backup.manifest.application.as_ref() == Some(application);
            let members = Members::in_backup(client, application, &names, is_own_backup)?;
            let sharing = Vec::from_iter(members.list.iter().filter_map(Member::describe_sharing));
            if !sharing.is_empty() {
                let risk = format!("{}. The restore replaces that data too.", sharing.join(". "));
                require_consent(self.yes, &risk)?;
            }
            self.workload = members.names().into_iter().collect();
        }
        if self.no_deploy {
            for saved in names.values_mut() {
                if let SavedWorkloadState::Deployed(workload) = saved {
                    *saved = workload.undeployed();
                }
            }
        }
        if let Some(unknown) = self.workload.iter().find(|name| !names.contains_key(*name)) {
            let known_names: Vec<&str> = names.keys().map(String::as_str).collect();
            ensure!(!known_names.is_empty(), "the backup has no workloads");
            bail!("the backup has no workload {unknown:?}; it contains: {}", known_names.join(", "));
        }
        match (&self.workload[..], &self.key) {
            ([], _) => {
                reshard::prepare(client, &mut backup, &mut names, &self.shard_function)?;
                // A whole restore sends each workload in a request of its own.
                for name in &mut names {
                    warn_of_omitted(versions::trim([name]));
                }
                self.run_full(RestoreJob { client, backup: &backup, names, invocation }, global)
            }
            ([workload], Some(key)) => self.run_object(client, &backup, workload, key, global),
            (_, Some(_)) => bail!("--key requires exactly one --workload"),
            (selected_workloads, None) => {
                names.retain(|name, _| selected_workloads.contains(name));
                reshard::prepare(client, &mut backup, &mut names, &self.shard_function)?;
                warn_of_omitted(versions::trim(&mut names));
                self.run_partial(RestoreJob { client, backup: &backup, names, invocation }, global)
            }
        }
    }

    fn run_object(
        &self,
        client: &Client,
        backup: &VerifiedBackup,
        workload: &str,
        key: &str,
        global: &Global,
    ) -> anyhow::Result<()> {
        let names = backup.names();
        if let Some(SavedWorkloadState::Deployed(saved)) = names.get(workload) {
            let current = saved.running().take(1);
            let targets = Vec::from_iter(current.flat_map(|version| version.spec.invoked_workloads()));
            ensure!(
                targets.is_empty(),
                "cannot use --key: {workload} is a gateway, and its objects are in {}",
                targets.join(", ")
            );
        }
        let scope = names.get(workload).map(reshard::scope_of);
        ensure!(
            scope == Some(StateScope::Object),
            "cannot use --key: {workload} uses shard scope in this backup, so it has no objects"
        );
        let saved = SavedObject::find(client, backup, workload, key)?;
        self.confirm(
            &format!(
                "The database, values, timers, messages and idempotency records of {key:?} in {workload}"
            ),
            backup,
            &client.read(&STATUS)?.value,
        )?;
        let point = object::replace(client, &saved)
            .with_context(|| format!("cannot restore object {key:?} of {workload}"))?;
        let rows = saved.row_count;
        let reply = json!({
            "directory": backup.location.display().to_string(),
            "workload": workload,
            "key": key,
            "rows": rows,
            "restore_point": point,
        });
        global.output().print(&reply, || {
            format!(
                "restored object {key} of {workload} ({rows} row(s))\n{}",
                undo_hint(workload, key, point)
            )
        })
    }

    fn run_partial(
        &self,
        RestoreJob { client, backup, names, invocation }: RestoreJob<'_>,
        global: &Global,
    ) -> anyhow::Result<()> {
        let name_list = Vec::from_iter(names.keys().map(String::as_str)).join(", ");
        let has_versions = names.values().any(|saved| matches!(saved, SavedWorkloadState::Deployed(_)));
        let versions = if has_versions { " and versions" } else { "" };
        let peers = message_peers(client, &names)?;
        let moves_objects = !reshard::changed_functions(client, &names)?.is_empty();
        let status = client.read(&STATUS)?.value;
        if !peers.is_empty() && (moves_objects || backup.manifest.cluster != status.cluster_id) {
            let risk = format!(
                "{} can exchange messages with {name_list}, but would not be restored. The restore moves objects or \
                 is from another cluster, so messages in flight between them can be reordered, repeated or lost. \
                 To avoid that, add --workload {}",
                peers.join(", "),
                peers.join(" --workload ")
            );
            require_consent(self.yes, &risk)?;
        }
        let deployed = client.read(&shardloom_api::workloads::LIST)?.value;
        for workload in deployed.iter().filter(|workload| names.contains_key(&workload.name)) {
            let name = &workload.name;
            if workload.spec.history_seconds.is_some() {
                output::print_stderr(format!(
                    "shardloom: warning: the restore deletes the history of {name}"
                ));
            }
            for target in workload.spec.invoked_workloads().filter(|target| !names.contains_key(*target)) {
                output::print_stderr(match self.application.app {
                    Some(_) => format!(
                        "shardloom: warning: {target} is not restored, because it is not part of {name} in this \
                         backup"
                    ),
                    None => format!(
                        "shardloom: warning: {name} is a gateway, and has no data. To restore the objects of \
                         {target}, add --workload {target}, or use --app {name}"
                    ),
                });
            }
        }
        for name in reshard::changed_functions(client, &names)? {
            output::print_stderr(format!(
                "shardloom: warning: the restore replaces the shard function of {name}. Later deploys must \
                 name the restored function, or none"
            ));
        }
        self.confirm(&format!("The state{versions} of {name_list}"), backup, &status)?;
        let rows = partial::restore(client, backup, &names, invocation)?;
        let mut follow_up = backup.follow_up(client, &names);
        follow_up.application.clone_from(&self.application.app);
        let reply = json!({
            "directory": backup.location.display().to_string(),
            "from_cluster_id": backup.manifest.cluster,
            "names": Vec::from_iter(names.keys()),
            "rows": rows,
            "paused": follow_up.paused,
            "missing_secrets": follow_up.missing_secrets,
        });
        global
            .output()
            .print(&reply, || format!("restored {name_list} ({rows} row(s)){}", follow_up.instructions()))
    }

    /// States what replacing `target` discards, and asks for confirmation.
    fn confirm(&self, target: &str, backup: &VerifiedBackup, status: &Status) -> anyhow::Result<()> {
        let manifest = &backup.manifest;
        let time = calendar::format_utc(manifest.begun_at_unix_s.saturating_mul(1_000));
        // A script that moves objects has continued after its backup failed.
        let is_stale = |name: &String| {
            status.fences.covers(name) && !status.fences.has_held_since(&manifest.fences, name)
        };
        let is_move = !self.shard_function.is_empty();
        ensure!(
            self.yes || !is_move || !self.workload.iter().any(is_stale),
            "the backup of {time} was not taken under the current fence; nothing was changed. Take a new \
             backup, or add --yes if you accept that the writes in between will be lost"
        );
        let partial = if manifest.is_partial() { ", including that on the shards that it lacks" } else { "" };
        // A gateway has no state, and cannot be fenced.
        let mut writers =
            self.workload.iter().filter(|name| self.application.app.as_ref() != Some(name)).peekable();
        let loss = if manifest.cluster != status.cluster_id {
            format!(
                "It is from another cluster (ID: {}). The replaced state will be lost{partial}",
                manifest.cluster
            )
        } else if manifest.is_partial() {
            "All later changes, and the state on the shards that it lacks, will be lost".to_owned()
        } else if writers.peek().is_some()
            && writers.all(|name| status.fences.has_held_since(&manifest.fences, name))
        {
            "Writes have been fenced since then, so this discards only changes by operators".to_owned()
        } else {
            "Any later changes, including pending messages, will be lost".to_owned()
        };
        PromptMode::detect(self.yes)
            .guard(&format!("{target} will be replaced from the backup taken at {time}. {loss}."))
    }

    fn run_full(&self, job: RestoreJob<'_>, global: &Global) -> anyhow::Result<()> {
        let outcome = job.run()?;
        let is_unchanged = outcome.is_none();
        let (restored, config) = outcome.unwrap_or_default();
        let manifest = &job.backup.manifest;
        let follow_up = job.backup.follow_up(job.client, &job.names);
        let rows: u64 = job.backup.contents.iter().map(|shard| shard.rows).sum();
        let workloads = if self.no_deploy { 0 } else { manifest.workloads.len() };
        let reply = json!({
            "directory": job.backup.location.display().to_string(),
            "from_cluster_id": manifest.cluster,
            "shards": job.backup.shard_count(),
            "from_shards": manifest.shard_count,
            "shards_restored_now": restored,
            "rows": rows,
            "workloads": workloads,
            "settings": config.set,
            "left_as_they_are": config.skipped,
            "paused": follow_up.paused,
            "missing_secrets": follow_up.missing_secrets,
        });
        global.output().print(&reply, || {
            let shards = job.backup.shard_count();
            if is_unchanged {
                return format!(
                    "the cluster already matches this backup; nothing was changed{}",
                    follow_up.instructions()
                );
            }
            let mut text = format!("restored {shards} shard(s), {rows} row(s) and {workloads} workload(s)");
            if shards != manifest.shard_count {
                text.push_str(&format!(", from a backup of {} shard(s)", manifest.shard_count));
            }
            let time = calendar::format_utc(manifest.begun_at_unix_s.saturating_mul(1_000));
            let is_fenced = !manifest.fences.is_empty()
                && manifest.workloads.iter().all(|workload| manifest.fences.covers(&workload.name));
            let fence = if is_fenced { "under a write fence" } else { "and lacks any later writes" };
            text.push_str(&format!("\nthe backup was taken at {time}, {fence}"));
            for (setting, value) in &config.set {
                text.push_str(&format!("\nset {setting} to {value}"));
            }
            for follow_up in &config.skipped {
                text.push_str(&format!("\n{follow_up}"));
            }
            text + &follow_up.instructions()
        })?;
        match config.weigher_error {
            Some(error) => Err(error.context("the restore completed, but the weigher failed")),
            None => Ok(()),
        }
    }
}

fn warn_of_omitted(omitted_versions: BTreeMap<String, Vec<u64>>) {
    for (name, versions) in omitted_versions {
        let versions = Vec::from_iter(versions.iter().map(u64::to_string)).join(", ");
        output::print_stderr(format!(
            "shardloom: warning: old version(s) {versions} of {name} are not restored, because one restore request \
             holds at most 2 MiB of settings. You cannot roll back to them"
        ));
    }
}

/// Returns the deployed workloads outside the restore that may send to, or receive from, one inside it.
fn message_peers(
    client: &Client,
    names: &BTreeMap<String, SavedWorkloadState>,
) -> anyhow::Result<Vec<String>> {
    let may_send =
        |spec: &WorkloadSpec, to: &String| spec.grants.contains(&Grant::Call { workload: to.clone() });
    let mut others = client.read(&shardloom_api::workloads::LIST)?.value;
    others.retain(|other| !names.contains_key(&other.name));
    others.retain(|other| {
        names.iter().any(|(name, saved)| match saved {
            SavedWorkloadState::Deployed(saved)
                if saved.running().any(|version| may_send(&version.spec, &other.name)) =>
            {
                true
            }
            _ => may_send(&other.spec, name),
        })
    });
    Ok(others.into_iter().map(|other| other.name).collect())
}

fn abort_restore(
    client: &Client,
    global: &Global,
    known_operations: &OperationList,
    prompt_mode: PromptMode,
) -> anyhow::Result<()> {
    let running_restore = known_operations.running().find(|operation| operation.replaces_state);
    let running_restore = running_restore.context("nothing to abort: no restore is in progress")?;
    operation_client::confirm_and_abort(global, client, running_restore, prompt_mode)
}
