//! Deletes old backups, and then the blobs that no other backup needs.
//!
//! A backup is deleted only if enough newer ones are complete, so one always remains.
//! Indexes are deleted before blobs, so an interrupted prune leaves only unused blobs.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use shardloom_api::calendar;

use super::blob::{self, Blob};
use super::catalog::{self, CatalogEntry};
use super::client::Bucket;
use super::index::{self, BackupIndex, DatedId};
use super::marker::Phase;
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

    /// Returns whether to delete a backup of this age, given the number of newer complete backups.
    fn expires(&self, age: Duration, newer: usize) -> bool {
        self.is_set()
            && newer >= self.keep.map_or(1, usize::from)
            && self.keep_for.is_none_or(|limit| age >= limit)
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

/// The indexes and markers that a prune deletes.
#[derive(Default)]
struct Deletions {
    indexes: Vec<BackupId>,
    markers: Vec<String>,
}

impl PruneJob {
    pub fn run(&self, bucket: &Bucket) -> anyhow::Result<PruneReport> {
        let now_unix_s = calendar::now_unix_ms() / 1_000;
        let age = |unix_s: u64| Duration::from_secs(now_unix_s.saturating_sub(unix_s));
        // Only these can be deleted. Their uploader's marker or index is older than this listing.
        let blobs = blob::list(bucket)?;
        let entries = catalog::read(bucket)?;
        let uploads = Phase::Upload.list(bucket)?;
        if blobs.is_empty() && entries.is_empty() && uploads.is_empty() {
            bail!("{} has no backups; use the URL that you passed to `shardloom backup`", bucket.url);
        }
        let is_expired = |dated: DatedId, cluster: Option<&str>| {
            self.retention.expires(age(dated.unix_s), self.count_newer(&entries, dated, cluster))
        };
        let expired = entries.iter().filter(|entry| is_expired(entry.dated, entry.cluster()));
        let mut deletions =
            Deletions { indexes: expired.map(CatalogEntry::id).collect(), markers: Vec::new() };

        // Whether all markers of a backup are deleted.
        let mut is_abandoned = BTreeMap::new();
        let mut decide = |phase: Phase, id, is_deleted: bool| {
            deletions.markers.extend(is_deleted.then(|| phase.key(id)));
            *is_abandoned.entry(id).or_insert(true) &= is_deleted;
        };
        for (id, started) in uploads {
            let upload_times = blobs.iter().filter(|(blob, _)| blob.backup == id).map(|(_, time)| *time);
            decide(Phase::Upload, id, age(upload_times.fold(started, u64::max)) >= self.abandoned_after);
        }
        for (id, started) in Phase::Commit.list(bucket)? {
            let Some(marker) = Phase::Commit.fetch(bucket, id)? else { continue };
            let is_idle = age(started) >= self.abandoned_after;
            decide(
                Phase::Commit,
                id,
                is_idle && is_expired(DatedId::new(id, started), marker.cluster.as_deref()),
            );
        }
        let unfinished = is_abandoned.keys().filter(|id| entries.iter().all(|entry| entry.id() != **id));
        let (abandoned, incomplete) = unfinished.copied().partition(|id| is_abandoned[id]);

        let bytes_freed = self.delete(bucket, &deletions, blobs.into_keys().collect())?;
        let clusters = BTreeSet::from_iter(entries.iter().filter_map(CatalogEntry::cluster));
        Ok(PruneReport {
            kept: entries.len() - deletions.indexes.len(),
            deleted: deletions.indexes,
            abandoned,
            incomplete,
            clusters: if self.all_clusters { 1 } else { clusters.len() },
            bytes_freed,
            dry_run: self.dry_run,
        })
    }

    /// Counts the complete backups that take the place of an older one. Those of a new and empty cluster must
    /// not displace the backups that it is meant to restore. An unknown `cluster` is that of the next backup.
    fn count_newer(&self, entries: &[CatalogEntry], older: DatedId, cluster: Option<&str>) -> usize {
        let newer = entries.iter().filter(|entry| entry.dated > older && entry.is_complete());
        let cluster = cluster.or_else(|| newer.clone().next()?.cluster());
        newer.filter(|entry| self.all_clusters || entry.cluster() == cluster).count()
    }

    /// Deletes indexes and markers, and then those of `blobs` that are unused. Returns their size.
    fn delete(&self, bucket: &Bucket, deletions: &Deletions, mut blobs: Vec<Blob>) -> anyhow::Result<u64> {
        let mut references = References::read(bucket, deletions)
            .context("nothing was deleted, because the data that is in use could not be determined")?;
        if !self.dry_run {
            bucket.delete(deletions.indexes.iter().copied().map(index::key))?;
            bucket.delete(deletions.markers.iter().cloned())?;
            // Again, because a backup that has started meanwhile may reuse the data of a deleted one.
            references = References::read(bucket, &Deletions::default()).with_context(|| {
                let ids = Vec::from_iter(deletions.indexes.iter().map(BackupId::to_string)).join(", ");
                format!("deleted the backups [{ids}], but not their data: run the command again")
            })?;
        }
        blobs.retain(|blob| references.is_unused(blob));
        if !self.dry_run {
            bucket.delete(blobs.iter().map(Blob::key))?;
        }
        Ok(blobs.iter().map(|blob| blob.bytes).sum())
    }
}

/// The blobs that complete and running backups need.
#[derive(Default)]
struct References {
    keys: BTreeSet<String>,
    /// The backups whose blobs are all protected by a marker.
    uploaders: BTreeSet<BackupId>,
}

impl References {
    /// Reads all indexes and markers except those in `ignored`.
    fn read(bucket: &Bucket, ignored: &Deletions) -> anyhow::Result<References> {
        let mut references = References::default();
        let mut known: BTreeSet<BackupId> = ignored.indexes.iter().copied().collect();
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
            // In the order in which a backup writes them.
            for phase in [Phase::Upload, Phase::Commit] {
                for id in
                    phase.list(bucket)?.into_keys().filter(|id| !ignored.markers.contains(&phase.key(*id)))
                {
                    let reuses = phase.fetch(bucket, id)?.unwrap_or_default().reuses;
                    references.uploaders.extend(reuses.into_iter().chain([id]));
                }
            }
        }
        bail!("other backups keep completing; run the prune again")
    }

    fn is_unused(&self, blob: &Blob) -> bool {
        !self.keys.contains(&blob.key()) && !self.uploaders.contains(&blob.backup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_backup_if_either_rule_does() {
        let ages = [60, 70, 80, 90].map(Duration::from_secs);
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
            let count = (0..4).filter(|newer| retention.expires(ages[*newer], *newer)).count();
            assert_eq!(count, expired, "{keep} {keep_for:?}");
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
        bucket.put(&index::key(id), br#"{"format": 4}"#.to_vec()).unwrap();
        assert!(job.run(&bucket).is_err_and(|error| format!("{error:#}").contains("newer release")));
        assert_eq!(keys().len(), 2);
        bucket.delete([index::key(id)]).unwrap();
        job.run(&bucket).unwrap();
        assert_eq!(keys(), ["data/notes.txt"]);
    }
}
