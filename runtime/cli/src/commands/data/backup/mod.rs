//! `shardloom backup`: saves a running cluster's data to a directory or a bucket.

mod consistency;
pub(super) mod contents;
pub(super) mod conversion_plan;
mod metadata;
mod row_filter;
pub(super) mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use shardloom_api::operations::{AdminOperation, StoredBackup};
use shardloom_api::shards::{SHARDS, ShardQuery, ShardState};
use shardloom_api::status::STATUS;
use shardloom_backup::bucket::catalog;
use shardloom_backup::bucket::client::Bucket;
use shardloom_backup::bucket::prune::{PruneJob, Retention};
use shardloom_backup::bucket::upload::{BackupMode, BucketUpload};
use shardloom_backup::bucket_url::BucketUrl;
use shardloom_backup::dir::BackupDir;
use shardloom_backup::manifest::BackupManifest;
use shardloom_backup::parallel::map_shards;
use shardloom_protocol::saved::SavedWorkloadState;

use self::consistency::ConsistencyGuard;
use self::conversion_plan::ConversionPlan;
use self::metadata::workload_metadata;
use self::row_filter::{WorkloadSelection, is_selected};
use self::target::{BackupTarget, FULL_OPTION};
use super::buckets::{self, ABANDONED_AFTER, RetentionFlags};
use crate::application_members::{ApplicationFlag, Members};
use crate::client::{Client, SHORT_TIMEOUT};
use crate::global::Global;
use crate::{bars, operation_client, output, progress};

/// The maximum number of attempts to save all shards, if state is deleted during each one.
const ATTEMPTS_MAX: usize = 5;

/// The option that an operation records for [`Coverage::AvailableShards`].
const PARTIAL_OPTION: &str = "--partial";
/// The start of the option that an operation records for the backup of an application.
const APPLICATION_OPTION: &str = "--app=";

/// The shards that a backup must contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    AllShards,
    AvailableShards,
}

/// The data that a backup must contain.
#[derive(Clone, Copy)]
pub(crate) struct BackupScope<'a> {
    coverage: Coverage,
    /// Limits the backup to the workloads of this application.
    application: Option<&'a str>,
}

impl BackupScope<'_> {
    pub(crate) const CLUSTER: BackupScope<'static> =
        BackupScope { coverage: Coverage::AllShards, application: None };

    /// Returns the workloads that the application has now, or `None` for all workloads.
    fn read_selection(self, client: &Client) -> anyhow::Result<Option<BTreeSet<String>>> {
        self.application.map(|name| Ok(Members::read(client, name)?.names())).transpose()
    }
}

/// Back up a cluster or an application to a directory or a bucket.
///
/// Each shard is saved as a point-in-time snapshot that includes every write acknowledged before the backup
/// started. Shards are saved one after another, so the snapshots of different shards are from different
/// times.
///
/// A backup contains the state of all workloads, including undeployed ones. It also contains the deployed
/// versions, earlier versions available for rollback, canaries, required labels, cluster settings and the
/// weigher. It does not contain nodes, certificates, secrets, tokens, the audit log or cluster events. These
/// all belong to the original cluster.
///
/// With `--app`, the backup contains only the current and former workloads of that application, and no
/// cluster settings. In a bucket, it needs a prefix of its own.
///
/// Configuration and state may contain secrets, so the backup directory is readable only by the user who owns
/// it.
///
/// A backup to a bucket is incremental: it uploads the rows that differ from earlier backups under the same
/// prefix. Set `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_REGION`, and for a service other than
/// AWS, `AWS_ENDPOINT_URL`. To use the role of the machine or pod instead of keys, set
/// `SHARDLOOM_CLOUD_CREDENTIALS=true`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom backup ./backup-monday
  shardloom backup ./tracker-monday --app tracker
  shardloom backup s3://acme-backups/production --keep 14")]
pub struct Backup {
    /// A directory that is empty or does not exist, or `s3://BUCKET/PREFIX`.
    destination: PathBuf,
    #[command(flatten)]
    application: ApplicationFlag,
    /// Upload everything, and reuse no data of earlier backups in the bucket.
    #[arg(long)]
    full: bool,
    /// Leave out unavailable shards and damaged components instead of failing, for example before a repair.
    ///
    /// A backup that lacks shards is marked as partial. It never displaces a complete backup, and a restore
    /// needs `--allow-partial`.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    retention: RetentionFlags,
}

impl Backup {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let retention = Retention::from(self.retention);
        let url = BucketUrl::detect(&self.destination)?;
        url.as_ref().map_or(Ok(()), BucketUrl::ensure_prefix)?;
        ensure!(
            url.is_some() || !retention.is_set(),
            "--keep and --keep-for apply only to backups in a bucket, such as s3://BUCKET/PREFIX"
        );
        let bucket = url.as_ref().map(buckets::open).transpose()?;
        let client = global.client()?;
        // Fail before writing anything if a restore is in progress: a backup of a partial restore is useless.
        workload_metadata(&client)?;
        let mode = if self.full { BackupMode::Full } else { BackupMode::Incremental };
        let coverage = if self.partial { Coverage::AvailableShards } else { Coverage::AllShards };
        let scope = BackupScope { coverage, application: self.application.app.as_deref() };
        // A mistyped name must not leave a directory behind.
        scope.read_selection(&client)?;
        match bucket {
            Some(bucket) => write_to_bucket(global, &client, &bucket, mode, scope, retention),
            None => write_to_directory(global, &client, &BackupDir::create(&self.destination)?, scope),
        }
    }
}

fn write_to_directory(
    global: &Global,
    client: &Client,
    directory: &BackupDir,
    scope: BackupScope<'_>,
) -> anyhow::Result<()> {
    let manifest = write_backup(client, directory, scope, &BTreeMap::new())
        .context("the backup failed; repeat it with a new or empty directory. Cause")?;
    let (reply, text) = describe(directory, &manifest);
    global.output().print(&reply, || text)?;
    check_components(&manifest, scope.coverage)
}

/// Fails after a backup that has all data but lacks a deployed component, unless `--partial` allows that.
fn check_components(manifest: &BackupManifest, coverage: Coverage) -> anyhow::Result<()> {
    ensure!(
        manifest.salvage_warnings.is_empty() || coverage == Coverage::AvailableShards,
        "the backup has all state, but lacks components that no node has intact. Deploy them again, or pass --partial"
    );
    Ok(())
}

fn write_to_bucket(
    global: &Global,
    client: &Client,
    bucket: &Bucket,
    mode: BackupMode,
    scope: BackupScope<'_>,
    retention: Retention,
) -> anyhow::Result<()> {
    if let Some(application) = scope.application {
        catalog::ensure_only_application(bucket, application)?;
    }
    let upload = BucketUpload::start(bucket, mode)?;
    let manifest = write_backup(client, &upload, scope, &BTreeMap::new())?;
    let (mut reply, mut text) = describe(&upload, &manifest);
    let (id, reused) = (upload.id(), upload.shards_reused());
    reply["id"] = json!(id);
    reply["shards_reused"] = json!(reused);
    reply["bytes_sent"] = json!(bucket.traffic.sent());
    reply["bytes_received"] = json!(bucket.traffic.received());
    text += &format!("\nsent {}; {reused} shard(s) were unchanged", HumanBytes(bucket.traffic.sent()));
    let job =
        PruneJob { retention, all_clusters: false, abandoned_after: ABANDONED_AFTER.into(), dry_run: false };
    let pruned = retention.is_set().then(|| buckets::prune(bucket, &job)).transpose();
    if let Ok(Some(report)) = &pruned {
        reply["pruned"] = json!(report);
        text += &format!("\n{}", buckets::format_prune_report(report));
    }
    global.output().print(&reply, || text)?;
    pruned.context("the backup is complete, but pruning failed")?;
    check_components(&manifest, scope.coverage)
}

/// Returns the result of a backup as JSON and as text.
fn describe(target: &dyn BackupTarget, manifest: &BackupManifest) -> (Value, String) {
    let (location, rows) = (target.location().display().to_string(), manifest.rows());
    let (shards, workloads, bytes) = (manifest.shard_count, manifest.workloads.len(), manifest.bytes());
    let mut reply = json!({
        "directory": location,
        "cluster_id": manifest.cluster,
        "shards": shards,
        "rows": rows,
        "workloads": workloads,
        "undeployed": manifest.undeployed.len(),
        "bytes": bytes,
        "missing_shards": manifest.missing_shards,
        "losses": manifest.salvage_warnings,
    });
    let saved = manifest.shards.len() - manifest.missing_shards.len();
    let mut text = format!(
        "backup written to {location}: {saved} shard(s) with {rows} row(s) and {workloads} workload(s), \
         {bytes} bytes"
    );
    if let Some(application) = &manifest.application {
        let names = Vec::from_iter(manifest.names().into_keys());
        text += &format!("\nit holds only the application {application}: {}", names.join(", "));
        reply["application"] = json!(application);
        reply["names"] = json!(names);
    }
    if manifest.is_partial() {
        text += &format!("\nthe backup is {}", describe_partial(&manifest.missing_shards));
    }
    text.extend(manifest.salvage_warnings.iter().map(|loss| format!("\n{loss}")));
    (reply, text)
}

/// Describes the shards that a backup lacks.
pub(crate) fn describe_partial(missing_shards: &[u32]) -> String {
    const LISTED_MAX: usize = 10;
    let listed = Vec::from_iter(missing_shards.iter().take(LISTED_MAX).map(u32::to_string)).join(", ");
    let more = if missing_shards.len() > LISTED_MAX { ", ..." } else { "" };
    format!("partial: it lacks {} unavailable shard(s) ({listed}{more})", missing_shards.len())
}

/// Replaces an interrupted backup with a new one in the same directory or under the same prefix. All its
/// shards are read again, because a backup must contain every write that was acknowledged before it started.
pub(crate) fn resume(
    global: &Global,
    client: &Client,
    operation: &AdminOperation,
    path: &Path,
) -> anyhow::Result<()> {
    let is_partial = operation.options.iter().any(|option| option == PARTIAL_OPTION);
    let coverage = if is_partial { Coverage::AvailableShards } else { Coverage::AllShards };
    let application = operation.options.iter().find_map(|option| option.strip_prefix(APPLICATION_OPTION));
    let scope = BackupScope { coverage, application };
    if let Some(url) = BucketUrl::detect(path)? {
        let bucket = buckets::open(&url)?;
        let is_full = operation.options.iter().any(|option| option == FULL_OPTION);
        let mode = if is_full { BackupMode::Full } else { BackupMode::Incremental };
        operation_client::abort(client, operation.summary.id)?;
        return write_to_bucket(global, client, &bucket, mode, scope, Retention::default());
    }
    let (directory, display_path) = (BackupDir::lock(path)?, path.display());
    ensure!(
        ConversionPlan::read(path).is_none(),
        "{display_path} belongs to a `to-objects` conversion: resume that operation, which `shardloom operations` \
         lists"
    );
    // The command was interrupted after it had written the manifest, or another backup has replaced this one.
    ensure!(
        BackupDir::open(path).is_err(),
        "{display_path} contains a finished backup, so there is nothing to resume. To check it, run `shardloom \
         backups verify {}`. To end the operation, run {}",
        crate::hints::path(path),
        operation_client::abort_advice(operation)
    );
    ensure!(
        directory.is_unfinished(),
        "{display_path} does not contain an interrupted backup. {}",
        operation_client::lost_directory_advice(operation)
    );
    operation_client::abort(client, operation.summary.id)?;
    write_to_directory(global, client, &directory, scope)
}

/// Writes a backup. The entries in `overrides` replace the cluster's metadata for those workloads.
///
/// Starts over if state is deleted in the meantime, because a shard saved earlier would bring that state back
/// for whichever workload then has the name.
pub(crate) fn write_backup(
    client: &Client,
    target: &dyn BackupTarget,
    scope: BackupScope<'_>,
    overrides: &BTreeMap<String, SavedWorkloadState>,
) -> anyhow::Result<BackupManifest> {
    let mut options = target.options();
    options.extend((scope.coverage == Coverage::AvailableShards).then(|| PARTIAL_OPTION.to_owned()));
    options.extend(scope.application.map(|name| format!("{APPLICATION_OPTION}{name}")));
    for _ in 0..ATTEMPTS_MAX {
        let guard = ConsistencyGuard::start(client, &target.location(), options.clone())?;
        let stored = guard.renew_during(|| {
            let selection = scope.read_selection(client)?;
            let mut manifest = save_shards(client, target, scope.coverage, selection.as_ref(), &guard)?;
            manifest.application = scope.application.map(str::to_owned);
            manifest.finished_at_unix_ms = Some(shardloom_api::calendar::now_unix_ms());
            // Read the metadata after the shards: a component must be able to read state written by earlier
            // versions, but not by later ones.
            let mut names = workload_metadata(client)?;
            if !guard.is_intact()? {
                return Ok(None);
            }
            // The gateway's new version would call a workload whose rows were skipped.
            if scope.read_selection(client)? != selection {
                guard.abort();
                return Ok(None);
            }
            names.retain(|name, _| is_selected(selection.as_ref(), name));
            manifest.fences.workloads.retain(|name, _| is_selected(selection.as_ref(), name));
            if !manifest.fences.is_empty() {
                manifest.fences.retain_held(&client.read(&STATUS)?.value.fences);
            }
            manifest.shards = target.remove_delivered(manifest.shards)?;
            metadata::save(client, target, &mut manifest, names, overrides)?;
            target.finish(&manifest)?;
            Ok(Some(manifest))
        })?;
        if let Some(manifest) = stored {
            let partial = manifest.is_partial() || scope.application.is_some();
            if let Err(error) = guard.commit(&StoredBackup { partial }) {
                output::print_stderr(format!(
                    "shardloom: warning: the backup is stored, but the cluster does not know that: {error:#}"
                ));
            }
            return Ok(manifest);
        }
        bars::print_above(
            "shardloom: state was deleted or restored, a shard function was replaced, the application changed, \
             or the backup expired: starting over"
                .into(),
        );
    }
    bail!(
        "backup failed after {ATTEMPTS_MAX} attempts because state was deleted during each one; retry when \
         `shardloom undeploy --delete-state` is not running"
    )
}

/// Saves all shards, and returns a manifest that lists them.
fn save_shards(
    client: &Client,
    target: &dyn BackupTarget,
    coverage: Coverage,
    selection: WorkloadSelection<'_>,
    guard: &ConsistencyGuard<'_>,
) -> anyhow::Result<BackupManifest> {
    let status = client.read(&STATUS)?.value;
    ensure!(status.shard_count > 0, "the node did not report the cluster's shard count");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs());
    let mut manifest = BackupManifest::new(status.cluster_id.clone(), status.shard_count, now);
    manifest.set_pools(status.pool_table());
    manifest.fences = status.fences;
    // The guard detects any later change of the generation.
    target.start_attempt(consistency::generation(client, &manifest.cluster, selection)?);
    if coverage == Coverage::AllShards && status.shards.unavailable > 0 {
        output::print_stderr(format!(
            "shardloom: waiting for {} unavailable shard(s); to save only the others, use --partial",
            status.shards.unavailable
        ));
    }
    let skipped = match coverage {
        Coverage::AllShards => BTreeSet::new(),
        Coverage::AvailableShards => unavailable_shards(client)?,
    };
    let save_if_available = |shard| match target.save_shard(client, shard, selection) {
        // The read itself may have discovered damage.
        Err(error) if unavailable_shards(client).is_ok_and(|shards| shards.contains(&shard)) => {
            match coverage {
                Coverage::AllShards => {
                    Err(error.context("a shard is unavailable; to save the others, use --partial"))
                }
                Coverage::AvailableShards => Ok(None),
            }
        }
        result => result.map(Some),
    };
    let bar = progress::count("shards saved", u64::from(manifest.shard_count));
    let entries = map_shards(0..manifest.shard_count, |shard| {
        guard.check_renewal()?;
        let entry = if skipped.contains(&shard) { None } else { save_if_available(shard)? };
        if let Some(bytes) = target.bytes_sent() {
            bar.set_prefix(format!("{} sent", HumanBytes(bytes)));
        }
        bar.inc(1);
        Ok(entry)
    });
    bar.finish_and_clear();
    for (shard, entry) in (0..).zip(entries?) {
        if entry.is_none() {
            manifest.add_missing_shard(shard);
        }
        manifest.shards.push(entry.map_or_else(|| target.save_empty_shard(shard), Ok)?);
    }
    ensure!(
        manifest.missing_shards.len() < manifest.shards.len(),
        "no shard is available; see `shardloom status`"
    );
    Ok(manifest)
}

fn unavailable_shards(client: &Client) -> anyhow::Result<BTreeSet<u32>> {
    let shards = client.request(&SHARDS, "", &ShardQuery::default(), &(), SHORT_TIMEOUT)?.value;
    Ok(shards
        .iter()
        .filter(|shard| shard.state == ShardState::Unavailable)
        .map(|shard| shard.shard)
        .collect())
}
