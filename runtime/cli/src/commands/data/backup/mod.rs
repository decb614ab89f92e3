//! `shardloom backup`: saves a running cluster's data to a directory or a bucket.

pub(super) mod contents;
pub(super) mod conversion_plan;
pub(super) mod target;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use clap::Args;
use indicatif::HumanBytes;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use shardloom_api::backup::{BackupQuery, DELETIONS, NAMES, RELEASE, RETAIN};
use shardloom_api::components::DOWNLOAD;
use shardloom_api::operations::{AdminOperation, COMPLETE, OperationState, OperationType, StartOperation};
use shardloom_api::status::STATUS;
use shardloom_api::workloads::{LIST, Workload};
use shardloom_api::{Code, restore, secrets, settings, weigher};
use shardloom_backup::bucket::client::Bucket;
use shardloom_backup::bucket::prune::{PruneJob, Retention};
use shardloom_backup::bucket::upload::{BackupMode, BucketUpload};
use shardloom_backup::bucket_url::BucketUrl;
use shardloom_backup::dir::BackupDir;
use shardloom_backup::manifest::{BackupManifest, FileEntry, ShardEntry, WorkloadEntry};
use shardloom_backup::parallel::map_shards;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;

use self::conversion_plan::ConversionPlan;
use self::target::{BackupTarget, FULL_OPTION};
use super::buckets::{self, ABANDONED_AFTER, RetentionFlags};
use crate::client::{Client, ClientError, LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::global::Global;
use crate::shard_work::{PART_IDLE_TIMEOUT, with_retry};
use crate::{bars, operation_client, progress};

/// The maximum number of attempts to save all shards, if state is deleted during each one.
const ATTEMPTS_MAX: usize = 5;

/// The interval for renewing message retention. Much shorter than the retention period.
const RETAIN_INTERVAL: Duration = Duration::from_secs(60);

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
        match bucket {
            Some(bucket) => write_to_bucket(global, &client, &bucket, mode, retention),
            None => write_to_directory(global, &client, &BackupDir::create(&self.destination)?),
        }
    }
}

fn write_to_directory(global: &Global, client: &Client, directory: &BackupDir) -> anyhow::Result<()> {
    let (reply, text) = describe(directory, &write_backup(client, directory, BTreeMap::new())?);
    global.output().print(&reply, || text)
}

fn write_to_bucket(
    global: &Global,
    client: &Client,
    bucket: &Bucket,
    mode: BackupMode,
    retention: Retention,
) -> anyhow::Result<()> {
    let upload = BucketUpload::start(bucket, mode)?;
    let (mut reply, mut text) = describe(&upload, &write_backup(client, &upload, BTreeMap::new())?);
    let (id, reused) = (upload.id(), upload.shards_reused());
    // The upload's marker would protect the old backups' data from the prune.
    drop(upload);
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
    pruned.map(drop).context("the backup is complete, but pruning failed")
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
    });
    let text = format!(
        "backup written to {location}: {shards} shard(s) with {rows} row(s) and {workloads} workload(s), \
         {bytes} bytes"
    );
    (reply, text)
}

/// Replaces an interrupted backup with a new one in the same directory or under the same prefix. None of its
/// shards is reused, because a backup must contain every write that was acknowledged before it started.
pub(crate) fn resume(
    global: &Global,
    client: &Client,
    operation: &AdminOperation,
    path: &Path,
) -> anyhow::Result<()> {
    if let Some(url) = BucketUrl::detect(path)? {
        let bucket = buckets::open(&url)?;
        let is_full = operation.options.iter().any(|option| option == FULL_OPTION);
        let mode = if is_full { BackupMode::Full } else { BackupMode::Incremental };
        operation_client::abort(client, operation.summary.id)?;
        return write_to_bucket(global, client, &bucket, mode, Retention::default());
    }
    let (directory, display_path) = (BackupDir::lock(path)?, path.display());
    ensure!(
        ConversionPlan::read(path).is_none(),
        "this backup is a step of `to-objects`: resume that operation"
    );
    ensure!(directory.is_unfinished(), "{display_path} does not contain an interrupted backup");
    operation_client::abort(client, operation.summary.id)?;
    write_to_directory(global, client, &directory)
}

/// Writes a backup. The entries in `overrides` replace the cluster's metadata for those workloads. On
/// failure, the target does not contain a valid backup.
pub(crate) fn write_backup(
    client: &Client,
    target: &dyn BackupTarget,
    overrides: BTreeMap<String, SavedWorkloadState>,
) -> anyhow::Result<BackupManifest> {
    let status = client.read(&STATUS)?.value;
    ensure!(status.shard_count > 0, "the node did not report the cluster's shard count");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs());
    let mut manifest = BackupManifest::new(status.cluster_id, status.shard_count, now);
    let query = BackupQuery { backup: getrandom::u64().ok() };
    let save_result = save_shards(client, target, &manifest, &query);
    // If this fails, as it does with older nodes, the messages are released after 15 minutes.
    let _ = client.request(&RELEASE, "", &query, &(), SHORT_TIMEOUT);
    let (shards, mut names) = save_result?;
    names.extend(overrides);
    manifest.shards = target.remove_delivered(shards)?;
    manifest.secrets = secret_names(client, names.keys())?;
    manifest.add_workloads(names);
    add_weigher(client, &mut manifest)?;
    manifest.settings = settings(client)?;
    save_components(client, target, &mut manifest)?;
    target.finish(&manifest)?;
    Ok(manifest)
}

/// Returns the names of each workload's secrets. Empty if the nodes are too old to support secrets.
fn secret_names<'a>(
    client: &Client,
    workloads: impl Iterator<Item = &'a String>,
) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut names_by_workload = BTreeMap::new();
    for workload in workloads {
        let stored_secrets = match client.read_resource(&secrets::LIST, workload) {
            Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownRoute) => break,
            stored_secrets => stored_secrets?.value,
        };
        if !stored_secrets.is_empty() {
            names_by_workload
                .insert(workload.clone(), stored_secrets.into_iter().map(|secret| secret.name).collect());
        }
    }
    Ok(names_by_workload)
}

/// Saves all shards, then reads the workload metadata. Starts over if state is deleted in the meantime,
/// because a shard saved earlier would bring that state back for whichever workload then has the name.
fn save_shards(
    client: &Client,
    target: &dyn BackupTarget,
    manifest: &BackupManifest,
    query: &BackupQuery,
) -> anyhow::Result<(Vec<ShardEntry>, BTreeMap<String, SavedWorkloadState>)> {
    let shards = manifest.shard_count;
    for _ in 0..ATTEMPTS_MAX {
        let last_retained_at = Mutex::new(Instant::now());
        let guard = ConsistencyGuard::start(client, target, query)?;
        let bar = progress::count("shards saved", u64::from(shards));
        let save_shard = |shard| {
            {
                let mut retained_at = last_retained_at.lock();
                if retained_at.elapsed() > RETAIN_INTERVAL {
                    *retained_at = retain(client, query)?;
                }
            }
            let entry = target.save_shard(client, shard)?;
            if let Some(bytes) = target.bytes_sent() {
                bar.set_prefix(format!("{} sent", HumanBytes(bytes)));
            }
            bar.inc(1);
            Ok(entry)
        };
        // The guard detects any later change of the generation.
        let saved_shards = StateGeneration::read(client).and_then(|generation| {
            let identity = serde_json::to_vec(&(&manifest.cluster, generation))?;
            target.start_attempt(Digest(Sha256::digest(identity).into()));
            map_shards(0..shards, save_shard)
        });
        bar.finish_and_clear();
        // Read the metadata after the shards: a component must be able to read state written by earlier
        // versions, but not by later ones.
        let read_result =
            saved_shards.and_then(|saved_shards| Ok((saved_shards, workload_metadata(client)?)));
        if let (Err(_), ConsistencyGuard::Operation(id)) = (&read_result, &guard) {
            // This only records the failure. If it fails too, the operation expires.
            let _ = operation_client::abort(client, *id);
        }
        let (saved_shards, names) = read_result?;
        if guard.finish(client)? {
            return Ok((saved_shards, names));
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

/// Detects a deletion or a restore while the shards are read.
enum ConsistencyGuard {
    /// The cluster ends this operation if one happens.
    Operation(u64),
    /// Below format level 10, the client compares generations itself.
    Generation(StateGeneration),
}

impl ConsistencyGuard {
    /// Starts retaining messages. Fails during a restore.
    fn start(
        client: &Client,
        target: &dyn BackupTarget,
        query: &BackupQuery,
    ) -> anyhow::Result<ConsistencyGuard> {
        let invocation = operation_client::invocation(
            &operation_client::list(client)?,
            &target.location(),
            target.options(),
        );
        if let (Some(invocation), Some(token)) = (invocation, query.backup) {
            let request = StartOperation { kind: OperationType::Backup, token, workload: None, invocation };
            return operation_client::start(client, &request).map(ConsistencyGuard::Operation);
        }
        let generation = StateGeneration::read(client)?;
        retain(client, query)?;
        // A restore that began before `generation` was read would not change it.
        workload_metadata(client)?;
        Ok(ConsistencyGuard::Generation(generation))
    }

    /// Returns false if the shards must be read again.
    fn finish(self, client: &Client) -> anyhow::Result<bool> {
        let id = match self {
            ConsistencyGuard::Generation(before) => return Ok(StateGeneration::read(client)? == before),
            ConsistencyGuard::Operation(id) => id,
        };
        let complete = || Ok(client.request(&COMPLETE, &id.to_string(), &(), &(), LONG_TIMEOUT)?);
        let Err(error) = with_retry("completing the backup", complete) else { return Ok(true) };
        match operation_client::list(client)?.get(id).map(|operation| operation.state) {
            Some(OperationState::Superseded | OperationState::Expired) => Ok(false),
            _ => Err(error),
        }
    }
}

/// Changes whenever the state of a workload is deleted or replaced by a restore.
#[derive(PartialEq, Serialize)]
struct StateGeneration {
    deletions: BTreeMap<String, u64>,
    /// A restore of the whole cluster deletes nothing, so it is tracked separately.
    last_restore: Option<restore::Restore>,
}

impl StateGeneration {
    fn read(client: &Client) -> anyhow::Result<StateGeneration> {
        let last_restore = match client.read(&restore::SHOW) {
            Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownRoute) => None,
            restores => restores?.value.ended,
        };
        Ok(StateGeneration { deletions: deletions(client)?, last_restore })
    }
}

/// Returns the workloads whose state was deleted, and when. Empty if the nodes are too old to report it.
fn deletions(client: &Client) -> anyhow::Result<BTreeMap<String, u64>> {
    match client.read(&DELETIONS) {
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownRoute) => Ok(BTreeMap::new()),
        deletions => Ok(deletions?.value),
    }
}

/// Makes senders retain delivered messages, which shards saved earlier do not contain. Returns the start of
/// the retention period.
fn retain(client: &Client, query: &BackupQuery) -> anyhow::Result<Instant> {
    let started_at = Instant::now();
    match client.request(&RETAIN, "", query, &(), LONG_TIMEOUT) {
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownRoute) => {}
        result => drop(result?),
    }
    Ok(started_at)
}

/// Returns the cluster's metadata for each workload name.
fn workload_metadata(client: &Client) -> anyhow::Result<BTreeMap<String, SavedWorkloadState>> {
    match client.read(&NAMES) {
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownRoute) => {
            legacy_workload_metadata(client)
        }
        names => Ok(names?.value.into_iter().map(|(name, saved)| (name, saved.0)).collect()),
    }
}

/// Fallback for older nodes, which report only the currently deployed workloads.
fn legacy_workload_metadata(client: &Client) -> anyhow::Result<BTreeMap<String, SavedWorkloadState>> {
    let saved = client.read(&LIST)?.value.into_iter().map(|workload| {
        let Workload { name, version, spec, require_labels, .. } = workload;
        let mut saved = WorkloadEntry { name: name.clone(), version, spec, kept: None }.to_saved();
        saved.require_labels = require_labels.unwrap_or_default();
        (name, SavedWorkloadState::Deployed(saved))
    });
    Ok(saved.collect())
}

fn add_weigher(client: &Client, manifest: &mut BackupManifest) -> anyhow::Result<()> {
    let weigher = client.read(&weigher::SHOW)?.value;
    manifest.weigher = weigher.component.map(|component| component.parse()).transpose()?;
    manifest.built_in_weigher = weigher.built_in;
    manifest.weigher_config = weigher.config;
    Ok(())
}

/// Returns the settings that differ from their defaults.
fn settings(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let settings = client.read(&settings::SHOW)?.value;
    let set = settings.into_iter().filter(|setting| setting.text != setting.default_text);
    Ok(set.map(|setting| (setting.name, setting.text)).collect())
}

fn save_components(
    client: &Client,
    target: &dyn BackupTarget,
    manifest: &mut BackupManifest,
) -> anyhow::Result<()> {
    let (required_digests, optional) = (manifest.required_components(), manifest.optional_components());
    let bar = progress::count("components saved", (required_digests.len() + optional.len()) as u64);
    for component in required_digests {
        manifest.components.push(save_component(client, target, component)?);
        bar.inc(1);
    }
    for component in optional {
        match save_component(client, target, component) {
            Ok(saved) => manifest.components.push(saved),
            // No deployed workload needs this component, so the nodes may have removed it.
            Err(error) if is_not_found(&error) => {}
            Err(error) => return Err(error),
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(())
}

fn is_not_found(error: &anyhow::Error) -> bool {
    let client_error = error.downcast_ref::<ClientError>();
    matches!(client_error, Some(ClientError::Rejected { problem, .. }) if problem.is(Code::NotFound))
}

fn save_component(
    client: &Client,
    target: &dyn BackupTarget,
    component: Digest,
) -> anyhow::Result<FileEntry> {
    let (path, mut bytes) = (DOWNLOAD.target(&component.to_string(), &()), Vec::new());
    client
        .download(&path, PART_IDLE_TIMEOUT, &mut bytes)
        .with_context(|| format!("component {component}"))?;
    ensure!(
        Digest(Sha256::digest(&bytes).into()) == component,
        "the download of component {component} does not match its digest"
    );
    target.save_component(component, &bytes)
}
