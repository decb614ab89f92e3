//! `shardloom backups`: lists, verifies and prunes backups. None of this needs a cluster.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::json;
use shardloom_api::calendar;
use shardloom_backup::bucket::client::Bucket;
use shardloom_backup::bucket::index::{self, BackupIndex};
use shardloom_backup::bucket::marker;
use shardloom_backup::bucket::prune::PruneJob;
use shardloom_backup::bucket_url::{BackupId, BucketUrl};
use shardloom_backup::parallel::map_shards;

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
        /// Backup directory, `s3://BUCKET/PREFIX` for the newest backup there, or `s3://BUCKET/PREFIX/ID`.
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

/// A complete backup.
#[derive(Serialize)]
struct BackupSummary {
    id: BackupId,
    url: String,
    cluster_id: String,
    started_at_unix_s: u64,
    shards: u32,
    rows: u64,
    /// The uncompressed size.
    bytes: u64,
    /// The size of the blobs that this backup uploaded.
    bytes_added: u64,
}

impl BackupSummary {
    fn new(bucket: &Bucket, id: BackupId, index: &BackupIndex) -> BackupSummary {
        let manifest = &index.manifest;
        BackupSummary {
            id,
            url: bucket.url.with_backup(Some(id)).to_string(),
            cluster_id: manifest.cluster.clone(),
            started_at_unix_s: manifest.begun_at_unix_s,
            shards: manifest.shard_count,
            rows: manifest.rows(),
            bytes: manifest.bytes(),
            bytes_added: index.bytes_added_by(id),
        }
    }
}

fn list(global: &Global, bucket: &Bucket) -> anyhow::Result<()> {
    let (mut incomplete, complete) = (marker::list(bucket)?, index::list(bucket)?);
    incomplete.retain(|id| !complete.contains(id));
    let summaries = map_shards(complete, |id| match BackupIndex::fetch(bucket, id) {
        Ok(index) => Ok(index.map(|index| BackupSummary::new(bucket, id, &index))),
        // A damaged backup must not hide the others.
        Err(error) => {
            output::print_stderr(format!("shardloom: warning: {error:#}"));
            Ok(None)
        }
    })?;
    let backups: Vec<BackupSummary> = summaries.into_iter().flatten().collect();
    global.output().print(&json!({ "backups": backups, "incomplete": incomplete }), || {
        let notes =
            incomplete.iter().map(|id| format!("\n{id} is incomplete: it is running or was interrupted"));
        let table = match backups.is_empty() {
            true => format!("{} has no complete backup.", bucket.url),
            false => format_table(&backups),
        };
        table.trim_end().to_owned() + &notes.collect::<String>()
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
    let backup = VerifiedBackup::open(location)?;
    let (location, shards, rows) = (backup.location.display(), backup.shard_count(), backup.manifest.rows());
    let reply = json!({ "directory": location.to_string(), "shards": shards, "rows": rows });
    global.output().print(&reply, || format!("{location} is intact: {shards} shard(s) with {rows} row(s)"))
}
