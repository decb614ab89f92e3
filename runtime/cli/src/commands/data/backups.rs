//! `shardloom backups`: lists, verifies and prunes backups. None of this needs a cluster.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::json;
use shardloom_api::calendar;
use shardloom_backup::bucket::catalog::{self, BackupSummary};
use shardloom_backup::bucket::client::Bucket;
use shardloom_backup::bucket::prune::PruneJob;
use shardloom_backup::bucket::{download, marker};
use shardloom_backup::bucket_url::BucketUrl;

use super::backup::describe_partial;
use super::buckets::{self, ABANDONED_AFTER, RetentionFlags};
use super::restore::steps::VerifiedBackup;
use crate::duration::Age;
use crate::global::Global;
use crate::output;
use crate::table::{Align, Table};

/// List, verify or prune backups.
///
/// These commands do not need a cluster. They use the same `AWS_*` variables as `shardloom backup`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom backups list s3://acme-backups/production
  shardloom backups verify s3://acme-backups/production
  shardloom backups prune s3://acme-backups/production --keep 14")]
pub struct Backups {
    #[command(subcommand)]
    action: BackupsAction,
}

#[derive(Subcommand)]
enum BackupsAction {
    /// List the backups in a bucket, oldest first.
    #[command(after_help = "Example:
  shardloom backups list s3://acme-backups/production")]
    List {
        /// Location of the backups, as `s3://BUCKET/PREFIX`.
        url: String,
    },
    /// Read a whole backup and verify its checksums.
    #[command(after_help = "Examples:
  shardloom backups verify ./backup-monday
  shardloom backups verify s3://acme-backups/production")]
    Verify {
        /// Backup directory, `s3://BUCKET/PREFIX` for each cluster's newest backup there, or
        /// `s3://BUCKET/PREFIX/ID`.
        location: PathBuf,
    },
    /// Delete old backups from a bucket, and the data that only they use.
    ///
    /// It is safe to prune while a backup is running, and to interrupt the command.
    #[command(
        mut_group("retention", |group| group.required(true)),
        after_help = "Examples:
  shardloom backups prune s3://acme-backups/production --keep 14
  shardloom backups prune s3://acme-backups/production --keep-for 30d --dry-run"
    )]
    Prune {
        /// Location of the backups, as `s3://BUCKET/PREFIX`.
        url: String,
        #[command(flatten)]
        retention: RetentionFlags,
        /// Count the backups of all clusters together. Use this to delete those of a replaced cluster.
        #[arg(long)]
        all_clusters: bool,
        /// Discard an incomplete backup that has uploaded nothing for this long. If it is still running, it
        /// fails.
        #[arg(long, value_name = "DURATION", default_value_t = ABANDONED_AFTER)]
        abandoned_after: Age,
        /// Show what would be deleted, and delete nothing.
        #[arg(long)]
        dry_run: bool,
    },
}

impl Backups {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self.action {
            BackupsAction::List { url } => list(global, &open(&url)?),
            BackupsAction::Verify { location } => verify(global, &location),
            BackupsAction::Prune { url, retention, all_clusters, abandoned_after, dry_run } => {
                let job = PruneJob {
                    retention: retention.into(),
                    all_clusters,
                    abandoned_after: abandoned_after.into(),
                    dry_run,
                };
                let report = buckets::prune(&open(&url)?, &job)?;
                global.output().print(&json!(report), || buckets::format_prune_report(&report))
            }
        }
    }
}

fn open(url: &str) -> anyhow::Result<Bucket> {
    let url = BucketUrl::parse(url)?;
    url.ensure_prefix()?;
    buckets::open(&url)
}

fn list(global: &Global, bucket: &Bucket) -> anyhow::Result<()> {
    let mut incomplete = marker::list(bucket)?;
    let mut backups = Vec::new();
    let mut partial = Vec::new();
    let mut damaged = Vec::new();
    let mut notes = String::new();
    for entry in catalog::read(bucket)? {
        let id = entry.id();
        incomplete.remove(&id);
        if let Some(damage) = &entry.damage {
            output::print_stderr(format!("shardloom: warning: the backup {id} is damaged: {damage}"));
            damaged.push(id);
        } else if entry.is_partial() {
            partial.extend(entry.summary);
        } else {
            backups.extend(entry.summary);
        }
    }
    for backup in &backups {
        notes.extend(backup.losses.iter().map(|loss| format!("\n{}: {loss}", backup.id)));
    }
    notes.extend(
        partial
            .iter()
            .map(|backup| format!("\n{} is {}", backup.id, describe_partial(&backup.missing_shards))),
    );
    notes.extend(
        incomplete.iter().map(|id| format!("\n{id} is incomplete: it is running or was interrupted")),
    );
    let reply =
        json!({ "backups": backups, "incomplete": incomplete, "partial": partial, "damaged": damaged });
    global.output().print(&reply, || {
        let table = match backups.is_empty() {
            true => format!("{} has no complete backup.", bucket.url),
            false => format_table(&backups),
        };
        table.trim_end().to_owned() + &notes
    })
}

fn format_table(backups: &[BackupSummary]) -> String {
    let left = ["ID", "STARTED", "CLUSTER"].map(|name| (name, Align::Left));
    let right = ["SHARDS", "ROWS", "SIZE", "ADDED"].map(|name| (name, Align::Right));
    let mut table = Table::new(&[&left[..], &right[..]].concat());
    for backup in backups {
        table.row([
            backup.id.to_string(),
            calendar::format_utc(backup.started_at_unix_s.saturating_mul(1_000)),
            backup.cluster_id.clone(),
            backup.shards.to_string(),
            backup.rows.to_string(),
            HumanBytes(backup.bytes).to_string(),
            HumanBytes(backup.bytes_added).to_string(),
        ]);
    }
    table.to_string()
}

fn verify(global: &Global, location: &Path) -> anyhow::Result<()> {
    let mut reports = Vec::new();
    if let Some(url) = BucketUrl::detect(location)? {
        let bucket = buckets::open(&url)?;
        for id in url.backup.map_or_else(|| catalog::newest_per_cluster(&bucket), |id| Ok(vec![id]))? {
            reports.push(VerifyReport::read(url.with_backup(Some(id)).to_string().as_ref())?);
            download::verify_auxiliary_blobs(&bucket, &download::find(&bucket, id)?.0)
                .context("the backup can be restored, but data for later incremental backups is damaged")?;
        }
    } else {
        reports.push(VerifyReport::read(location)?);
    }
    let mut reply = json!(reports.last());
    reply["backups"] = json!(reports);
    global.output().print(&reply, || Vec::from_iter(reports.iter().map(VerifyReport::describe)).join("\n"))
}

/// A backup whose checksums match.
#[derive(Serialize)]
struct VerifyReport {
    directory: String,
    cluster_id: String,
    shards: u32,
    missing_shards: Vec<u32>,
    rows: u64,
}

impl VerifyReport {
    fn read(location: &Path) -> anyhow::Result<VerifyReport> {
        let manifest = VerifiedBackup::open(location, None)?.manifest;
        Ok(VerifyReport {
            directory: location.display().to_string(),
            rows: manifest.rows(),
            shards: manifest.shard_count,
            cluster_id: manifest.cluster,
            missing_shards: manifest.missing_shards,
        })
    }

    fn describe(&self) -> String {
        let VerifyReport { directory, cluster_id, shards, missing_shards, rows } = self;
        let shards = *shards as usize - missing_shards.len();
        let text =
            format!("{directory} is intact: {shards} shard(s) with {rows} row(s) of cluster {cluster_id}");
        if missing_shards.is_empty() {
            text
        } else {
            format!("{text}\nthe backup is {}", describe_partial(missing_shards))
        }
    }
}
