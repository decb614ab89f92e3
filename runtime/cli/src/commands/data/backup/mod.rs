//! `shardloom backup`: saves a running cluster's data to a directory or a bucket.

mod consistency;
pub(super) mod contents;
pub(super) mod conversion_plan;
mod metadata;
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
use self::target::{BackupTarget, FULL_OPTION};
use super::buckets::{self, ABANDONED_AFTER, RetentionFlags};
use crate::client::{Client, SHORT_TIMEOUT};
use crate::global::Global;
use crate::{bars, operation_client, output, progress};

/// The maximum number of attempts to save all shards, if state is deleted during each one.
const ATTEMPTS_MAX: usize = 5;

/// The option that an operation records for [`Coverage::AvailableShards`].
const PARTIAL_OPTION: &str = "--partial";

/// The shards that a backup must contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    AllShards,
    AvailableShards,
}

/// Back up a running cluster to a directory or an S3 bucket.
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
  shardloom backup s3://acme-backups/production --keep 14")]
pub struct Backup {
    /// A directory that is empty or does not exist, or `s3://BUCKET/PREFIX`.
    destination: PathBuf,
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
        match bucket {
            Some(bucket) => write_to_bucket(global, &client, &bucket, mode, coverage, retention),
            None => write_to_directory(global, &client, &BackupDir::create(&self.destination)?, coverage),
        }
    }
}

fn write_to_directory(
    global: &Global,
    client: &Client,
    directory: &BackupDir,
    coverage: Coverage,
) -> anyhow::Result<()> {
    let manifest = write_backup(client, directory, coverage, &BTreeMap::new())
        .context("the backup failed; repeat it with a new or empty directory. Cause")?;
    let (reply, text) = describe(directory, &manifest);
    global.output().print(&reply, || text)?;
    check_components(&manifest, coverage)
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
    coverage: Coverage,
    retention: Retention,
) -> anyhow::Result<()> {
    let upload = BucketUpload::start(bucket, mode)?;
    let manifest = write_backup(client, &upload, coverage, &BTreeMap::new())?;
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
    check_components(&manifest, coverage)
}

/// Returns the result of a backup as JSON and as text.
fn describe(target: &dyn BackupTarget, manifest: &BackupManifest) -> (Value, String) {
    let (location, rows) = (target.location().display().to_string(), manifest.rows());
    let (shards, workloads, bytes) = (manifest.shard_count, manifest.workloads.len(), manifest.bytes());
    let reply = json!({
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
    if let Some(url) = BucketUrl::detect(path)? {
        let bucket = buckets::open(&url)?;
        let is_full = operation.options.iter().any(|option| option == FULL_OPTION);
        let mode = if is_full { BackupMode::Full } else { BackupMode::Incremental };
        operation_client::abort(client, operation.summary.id)?;
        return write_to_bucket(global, client, &bucket, mode, coverage, Retention::default());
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
    write_to_directory(global, client, &directory, coverage)
}

/// Writes a backup. The entries in `overrides` replace the cluster's metadata for those workloads.
///
/// Starts over if state is deleted in the meantime, because a shard saved earlier would bring that state back
/// for whichever workload then has the name.
pub(crate) fn write_backup(
    client: &Client,
    target: &dyn BackupTarget,
    coverage: Coverage,
    overrides: &BTreeMap<String, SavedWorkloadState>,
) -> anyhow::Result<BackupManifest> {
    let mut options = target.options();
    options.extend((coverage == Coverage::AvailableShards).then(|| PARTIAL_OPTION.to_owned()));
    for _ in 0..ATTEMPTS_MAX {
        let guard = ConsistencyGuard::start(client, &target.location(), options.clone())?;
        let stored = guard.renew_during(|| {
            let mut manifest = save_shards(client, target, coverage, &guard)?;
            manifest.finished_at_unix_ms = Some(shardloom_api::calendar::now_unix_ms());
            // Read the metadata after the shards: a component must be able to read state written by earlier
            // versions, but not by later ones.
            let names = workload_metadata(client)?;
            if !guard.is_intact()? {
                return Ok(None);
            }
            if !manifest.fences.is_empty() {
                manifest.fences.retain_held(&client.read(&STATUS)?.value.fences);
            }
            manifest.shards = target.remove_delivered(manifest.shards)?;
            metadata::save(client, target, &mut manifest, names, overrides)?;
            target.finish(&manifest)?;
            Ok(Some(manifest))
        })?;
        if let Some(manifest) = stored {
            if let Err(error) = guard.commit(&StoredBackup { partial: manifest.is_partial() }) {
                output::print_stderr(format!(
                    "shardloom: warning: the backup is stored, but the cluster does not know that: {error:#}"
                ));
            }
            return Ok(manifest);
        }
        bars::print_above(
            "shardloom: state was deleted or restored, a shard function was replaced, or the backup expired: \
             starting over"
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
    guard: &ConsistencyGuard<'_>,
) -> anyhow::Result<BackupManifest> {
    let status = client.read(&STATUS)?.value;
    ensure!(status.shard_count > 0, "the node did not report the cluster's shard count");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs());
    let mut manifest = BackupManifest::new(status.cluster_id, status.shard_count, now);
    manifest.fences = status.fences;
    // The guard detects any later change of the generation.
    target.start_attempt(consistency::generation(client, &manifest.cluster)?);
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
    let save_if_available = |shard| match target.save_shard(client, shard) {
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
