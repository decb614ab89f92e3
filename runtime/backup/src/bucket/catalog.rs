//! Lists the backups under a prefix, and selects one of them without guessing.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use serde::Serialize;
use shardloom_api::calendar::format_utc;

use super::blob;
use super::client::Bucket;
use super::index::{self, BackupIndex, DatedId};
use crate::bucket_url::BackupId;
use crate::parallel::map_shards;

/// A backup that has an index.
pub struct CatalogEntry {
    pub(super) dated: DatedId,
    /// `None` if the index is unreadable.
    pub summary: Option<BackupSummary>,
    /// The reason why the backup cannot be restored.
    pub damage: Option<String>,
}

#[derive(Serialize)]
pub struct BackupSummary {
    pub id: BackupId,
    pub url: String,
    pub cluster_id: String,
    /// The application, if the backup holds only its workloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    pub started_at_unix_s: u64,
    pub finished_at_unix_ms: Option<u64>,
    pub shards: u32,
    pub missing_shards: Vec<u32>,
    /// The components that the backup lacks, because no node had them intact.
    pub losses: Vec<String>,
    pub rows: u64,
    /// The uncompressed size.
    pub bytes: u64,
    /// The size of the blobs that this backup uploaded.
    pub bytes_added: u64,
}

impl CatalogEntry {
    pub fn id(&self) -> BackupId {
        self.dated.id
    }

    pub(super) fn cluster(&self) -> Option<&str> {
        self.summary.as_ref().map(|summary| summary.cluster_id.as_str())
    }

    pub fn is_partial(&self) -> bool {
        self.summary.as_ref().is_some_and(|summary| !summary.missing_shards.is_empty())
    }

    /// Returns whether the backup has all shards and components, and all its blobs exist.
    pub fn is_complete(&self) -> bool {
        let has_components = self.summary.as_ref().is_some_and(|summary| summary.losses.is_empty());
        self.damage.is_none() && !self.is_partial() && has_components
    }
}

/// Reads all indexes, oldest first, and checks that their blobs exist.
pub fn read(bucket: &Bucket) -> anyhow::Result<Vec<CatalogEntry>> {
    // In this order, because blobs are written before their index and deleted after it.
    let ids = index::list_dated(bucket)?;
    let stored = blob::list(bucket)?;
    let entries = map_shards(ids, |dated| {
        let Some(bytes) = bucket.get(&index::key(dated.id))? else { return Ok(None) };
        Ok(Some(match BackupIndex::parse(bucket, dated.id, &bytes) {
            Ok(index) => {
                let lost = index.required_blobs().into_iter().find(|blob| !stored.contains_key(blob));
                let damage = lost.map(|blob| format!("{} is missing or has the wrong size", blob.key()));
                CatalogEntry { dated, summary: Some(summarize(bucket, dated.id, &index)), damage }
            }
            Err(error) => CatalogEntry { dated, summary: None, damage: Some(format!("{error:#}")) },
        }))
    })?;
    Ok(entries.into_iter().flatten().collect())
}

fn summarize(bucket: &Bucket, id: BackupId, index: &BackupIndex) -> BackupSummary {
    let manifest = &index.manifest;
    BackupSummary {
        id,
        url: bucket.url.with_backup(Some(id)).to_string(),
        cluster_id: manifest.cluster.clone(),
        application: manifest.application.clone(),
        started_at_unix_s: manifest.begun_at_unix_s,
        finished_at_unix_ms: manifest.finished_at_unix_ms,
        shards: manifest.shard_count,
        missing_shards: manifest.missing_shards.clone(),
        losses: manifest.salvage_warnings.clone(),
        rows: manifest.rows(),
        bytes: manifest.bytes(),
        bytes_added: index.bytes_added_by(id),
    }
}

/// Fails if the prefix has backups of anything but this application. A restore and a prune treat a cluster's
/// newest backup as the successor of its others, so it must not hold less than they do.
pub fn ensure_only_application(bucket: &Bucket, application: &str) -> anyhow::Result<()> {
    let mut summaries = read(bucket)?.into_iter().filter_map(|entry| entry.summary);
    match summaries.find(|summary| summary.application.as_deref() != Some(application)) {
        Some(other) => bail!(
            "{} has backups of {}. Give the backups of {application} their own prefix",
            bucket.url,
            other.application.as_deref().unwrap_or("a whole cluster")
        ),
        None => Ok(()),
    }
}

/// Returns each cluster's newest backup that is not partial, oldest first. A damaged backup is not skipped,
/// because the operator must decide whether an older one will do.
pub fn newest_per_cluster(bucket: &Bucket) -> anyhow::Result<Vec<BackupId>> {
    let entries = read(bucket)?;
    let mut newest = Vec::from_iter(newest_entries(bucket, &entries)?.into_values());
    newest.sort_unstable();
    check_none_unreadable_after(&entries, newest[newest.len() - 1])?;
    Ok(newest.into_iter().map(|dated| dated.id).collect())
}

/// Selects the newest backup that is not partial. If several clusters have backups, only those of
/// `own_cluster` qualify.
pub fn select(bucket: &Bucket, own_cluster: Option<&str>) -> anyhow::Result<BackupId> {
    let entries = read(bucket)?;
    let selected = select_newest(bucket, &entries, own_cluster)?;
    check_none_unreadable_after(&entries, selected)?;
    Ok(selected.id)
}

/// Like [`select`], among the backups that finished by `unix_ms`.
pub fn select_before(bucket: &Bucket, own_cluster: Option<&str>, unix_ms: u64) -> anyhow::Result<BackupId> {
    let mut entries = read(bucket)?;
    let newest = select_newest(bucket, &entries, own_cluster)?;
    let cluster =
        entries.iter().find(|entry| entry.dated == newest).and_then(CatalogEntry::cluster).map(str::to_owned);
    entries.retain(|entry| {
        entry.summary.is_none() || entry.cluster() == cluster.as_deref() && !entry.is_partial()
    });
    let finish = |entry: &CatalogEntry| entry.summary.as_ref()?.finished_at_unix_ms;
    let Some(index) = entries.iter().rposition(|entry| finish(entry).is_some_and(|time| time <= unix_ms))
    else {
        let oldest = entries
            .iter()
            .filter_map(finish)
            .min()
            .map(|time| format!("; the oldest available time is {}", format_utc(time)));
        bail!(
            "no backup under {} is known to have finished by {}{}. Name one from `shardloom backups list`",
            bucket.url,
            format_utc(unix_ms),
            oldest.unwrap_or_default()
        );
    };
    entries.truncate(index + 2);
    check_none_unreadable_after(&entries, entries[index].dated)?;
    Ok(entries[index].id())
}

fn select_newest(
    bucket: &Bucket,
    entries: &[CatalogEntry],
    own_cluster: Option<&str>,
) -> anyhow::Result<DatedId> {
    let newest = newest_entries(bucket, entries)?;
    let clusters = || entries.iter().filter_map(CatalogEntry::cluster);
    let only_cluster = clusters().next().filter(|first| clusters().all(|cluster| cluster == *first));
    let Some(selected) = only_cluster.or(own_cluster).and_then(|cluster| newest.get(cluster)) else {
        let describe = |(cluster, dated): (&&str, &DatedId)| {
            format!("\n  {} is the newest of cluster {cluster}", bucket.url.with_backup(Some(dated.id)))
        };
        bail!(
            "several clusters have backups under {}; nothing was changed. Name the one to use:{}",
            bucket.url,
            newest.iter().map(describe).collect::<String>()
        );
    };
    Ok(*selected)
}

/// Returns at least one entry.
fn newest_entries<'a>(
    bucket: &Bucket,
    entries: &'a [CatalogEntry],
) -> anyhow::Result<BTreeMap<&'a str, DatedId>> {
    let whole = entries.iter().filter(|entry| !entry.is_partial());
    let newest: BTreeMap<&str, DatedId> =
        whole.filter_map(|entry| Some((entry.cluster()?, entry.dated))).collect();
    if newest.is_empty()
        && let Some(damage) = entries.last().and_then(|entry| entry.damage.as_ref())
    {
        bail!("{damage}");
    }
    ensure!(
        !newest.is_empty(),
        "{} has no complete backup; use the URL that you passed to `shardloom backup`, or a full ID from \
         `shardloom backups list`",
        bucket.url
    );
    Ok(newest)
}

/// Fails if a newer index is unreadable, because it may belong to the same cluster.
fn check_none_unreadable_after(entries: &[CatalogEntry], selected: DatedId) -> anyhow::Result<()> {
    let unreadable = entries.iter().rfind(|entry| entry.summary.is_none() && entry.dated > selected);
    match unreadable.and_then(|entry| entry.damage.clone()) {
        Some(damage) => Err(anyhow::Error::msg(damage))
            .context("the newest backup is damaged; name another from `shardloom backups list`"),
        None => Ok(()),
    }
}
