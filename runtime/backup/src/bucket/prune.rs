//! Deletes old backups, and then the blobs that no other backup needs.
//!
//! Indexes are deleted before blobs, so an interrupted prune leaves only unused blobs.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use shardloom_api::calendar;

use super::blob::{self, Blob};
use super::client::{Bucket, ListedObject};
use super::index::{self, BackupIndex};
use super::marker::{self, UploadMarker};
use crate::bucket_url::BackupId;

/// The number of times that the references are read, if a backup completes during each reading.
const ATTEMPTS_MAX: usize = 5;

/// The backups of one cluster to keep. A backup is kept if either rule keeps it, and the newest always is.
#[derive(Clone, Copy, Default)]
pub struct Retention {
    /// The number of newest backups to keep.
    pub keep: Option<NonZeroUsize>,
    /// The age below which backups are kept.
    pub keep_for: Option<Duration>,
}

impl Retention {
    pub fn is_set(&self) -> bool {
        self.keep.is_some() || self.keep_for.is_some()
    }

    /// Selects the backups to delete from `ids`, which is sorted oldest first.
    fn expired(&self, ids: &[BackupId], now_unix_s: u64) -> Vec<BackupId> {
        let older = &ids[..ids.len().saturating_sub(self.keep.map_or(1, usize::from))];
        let is_young = |id: &BackupId| {
            self.keep_for.is_some_and(|age| now_unix_s.saturating_sub(id.unix_s) < age.as_secs())
        };
        older.iter().copied().filter(|id| self.is_set() && !is_young(id)).collect()
    }
}

/// The backups and blobs that a prune deletes.
#[derive(Serialize)]
pub struct PruneReport {
    pub deleted: Vec<BackupId>,
    /// Incomplete backups that were discarded.
    pub abandoned: Vec<BackupId>,
    /// Incomplete backups that may still be running.
    pub incomplete: Vec<BackupId>,
    pub kept: usize,
    /// The number of clusters whose backups were counted separately.
    pub clusters: usize,
    pub bytes_freed: u64,
    pub dry_run: bool,
}

pub struct PruneJob {
    pub retention: Retention,
    /// Whether the retention applies to all backups together, instead of to those of each cluster.
    pub all_clusters: bool,
    /// The time without an upload after which an incomplete backup is discarded.
    pub abandoned_after: Duration,
    pub dry_run: bool,
}

impl PruneJob {
    pub fn run(&self, bucket: &Bucket) -> anyhow::Result<PruneReport> {
        let now_unix_s = calendar::now_unix_ms() / 1_000;
        // Only these can be deleted. Their uploader's marker or index is older than this listing.
        let blobs = bucket.list(blob::DIRECTORY)?;
        let (complete, markers) = (index::list(bucket)?, bucket.list(marker::DIRECTORY)?);
        if blobs.is_empty() && complete.is_empty() && markers.is_empty() {
            bail!("{} has no backups; use the URL that you passed to `shardloom backup`", bucket.url);
        }
        let series = if self.all_clusters { vec![complete.clone()] } else { by_cluster(bucket, &complete)? };
        let mut deleted =
            Vec::from_iter(series.iter().flat_map(|ids| self.retention.expired(ids, now_unix_s)));
        deleted.sort_unstable();
        let (abandoned, incomplete): (Vec<BackupId>, Vec<BackupId>) =
            marker::list(bucket)?.into_iter().partition(|id| {
                let marker_key = marker::key(*id);
                let own_blobs = blobs.iter().filter(|object| blob::uploader(&object.key) == Some(*id));
                let own_objects = own_blobs.chain(markers.iter().filter(|object| object.key == marker_key));
                let last_upload = own_objects.map(|object| object.modified_unix_s).max();
                last_upload
                    .is_some_and(|time| now_unix_s.saturating_sub(time) >= self.abandoned_after.as_secs())
            });
        let mut references = References::read(bucket, &deleted, &abandoned)
            .context("nothing was deleted, because the data that is in use could not be determined")?;
        if !self.dry_run {
            bucket.delete(deleted.iter().copied().map(index::key))?;
            bucket.delete(abandoned.iter().copied().map(marker::key))?;
            // Again, because a backup that has started meanwhile may reuse the data of a deleted one.
            references = References::read(bucket, &deleted, &abandoned).with_context(|| {
                let ids = Vec::from_iter(deleted.iter().map(BackupId::to_string)).join(", ");
                format!("deleted the backups [{ids}], but not their data: run the command again")
            })?;
        }
        let unused: Vec<ListedObject> =
            blobs.into_iter().filter(|blob| references.is_unused(&blob.key)).collect();
        let bytes_freed = unused.iter().map(|blob| blob.bytes).sum();
        if !self.dry_run {
            bucket.delete(unused.into_iter().map(|blob| blob.key))?;
        }
        let kept = complete.len() - deleted.len();
        let (clusters, dry_run) = (series.len(), self.dry_run);
        Ok(PruneReport { deleted, abandoned, incomplete, kept, clusters, bytes_freed, dry_run })
    }
}

/// Groups backups by cluster, oldest first. The backups of a new and empty cluster must not displace those
/// that it is meant to restore. A backup with an unreadable index counts towards the cluster of the next one.
fn by_cluster(bucket: &Bucket, ids: &[BackupId]) -> anyhow::Result<Vec<Vec<BackupId>>> {
    let (mut series, mut cluster) = (BTreeMap::<String, Vec<BackupId>>::new(), String::new());
    for id in ids.iter().rev().copied() {
        if let Some(Ok(index)) =
            bucket.get(&index::key(id))?.map(|bytes| BackupIndex::parse(bucket, id, &bytes))
        {
            cluster = index.manifest.cluster;
        }
        series.entry(cluster.clone()).or_default().insert(0, id);
    }
    Ok(series.into_values().collect())
}

/// The blobs that complete and running backups need.
#[derive(Default)]
struct References {
    keys: BTreeSet<String>,
    /// The backups whose blobs are all protected by a marker.
    uploaders: BTreeSet<BackupId>,
}

impl References {
    /// Reads all indexes except those of `deleted`, and all markers except those of `abandoned`.
    fn read(bucket: &Bucket, deleted: &[BackupId], abandoned: &[BackupId]) -> anyhow::Result<References> {
        let mut references = References::default();
        let mut known: BTreeSet<BackupId> = deleted.iter().copied().collect();
        for attempt in 0..=ATTEMPTS_MAX {
            let new: Vec<BackupId> =
                index::list(bucket)?.into_iter().filter(|id| known.insert(*id)).collect();
            // A backup writes its index before it deletes its marker. If no index has appeared since the
            // markers were read, no backup was missed.
            if attempt > 0 && new.is_empty() {
                return Ok(references);
            }
            for id in new {
                let index = BackupIndex::fetch(bucket, id)?;
                references.keys.extend(index.iter().flat_map(BackupIndex::blobs).map(Blob::key));
            }
            for id in marker::list(bucket)?.into_iter().filter(|id| !abandoned.contains(id)) {
                let reuses = UploadMarker::fetch(bucket, id)?.unwrap_or_default().reuses;
                references.uploaders.extend(reuses.into_iter().chain([id]));
            }
        }
        bail!("other backups keep completing; run the prune again")
    }

    /// Returns false for objects that are not blobs.
    fn is_unused(&self, key: &str) -> bool {
        !self.keys.contains(key) && blob::uploader(key).is_some_and(|id| !self.uploaders.contains(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_backup_if_either_rule_does() {
        let ids = [10, 20, 30, 40].map(|unix_s| BackupId::generate(unix_s).unwrap());
        for (keep, keep_for, expired) in [
            (0, None, 0),
            (1, None, 3),
            (9, None, 0),
            (0, Some(1), 3),
            (0, Some(75), 2),
            (3, Some(75), 1),
            (1, Some(85), 1),
        ] {
            let retention =
                Retention { keep: NonZeroUsize::new(keep), keep_for: keep_for.map(Duration::from_secs) };
            assert_eq!(retention.expired(&ids, 100), ids[..expired], "{keep} {keep_for:?}");
        }
    }

    #[test]
    fn spares_foreign_objects_and_stops_at_unreadable_index() {
        let (bucket, id) = (Bucket::in_memory(), BackupId::generate(1).unwrap());
        let retention = Retention { keep: NonZeroUsize::new(1), keep_for: None };
        let job = PruneJob { retention, all_clusters: false, abandoned_after: Duration::MAX, dry_run: false };
        let keys = || Vec::from_iter(bucket.list("data").unwrap().into_iter().map(|object| object.key));
        Blob::upload(&bucket, id, blob::digest(b"rows"), b"rows").unwrap();
        bucket.put("data/notes.txt", Vec::new()).unwrap();
        bucket.put(&index::key(id), br#"{"format": 2}"#.to_vec()).unwrap();
        assert!(job.run(&bucket).is_err_and(|error| format!("{error:#}").contains("newer release")));
        assert_eq!(keys().len(), 2);
        bucket.delete([index::key(id)]).unwrap();
        job.run(&bucket).unwrap();
        assert_eq!(keys(), ["data/notes.txt"]);
    }
}
