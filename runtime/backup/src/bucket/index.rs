//! The index of a backup: its manifest, and the blobs that hold each shard and component.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use super::blob::{self, Blob};
use super::client::Bucket;
use crate::bucket_url::BackupId;
use crate::checksum;
use crate::manifest::{self, BackupManifest};

const DIRECTORY: &str = "backups";
/// The time by which an ID may be later than the upload of its index. S3 itself tolerates 15 minutes of clock
/// skew, so only a clock that was plainly wrong exceeds this.
const CLOCK_SKEW_MAX_S: u64 = 3_600;

#[derive(Serialize, Deserialize)]
pub struct BackupIndex {
    pub(super) format: u32,
    /// Identifies the cluster and its history of deletions and restores. While it stays the same, a shard's
    /// entity tag determines its rows.
    pub(super) generation: Digest,
    /// The entry of a shard has the size of its rows and the digest of its `ShardLayout`.
    pub manifest: BackupManifest,
    pub(super) components: Vec<Blob>,
    pub(super) shards: Vec<ShardLayout>,
}

/// The blobs of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ShardLayout {
    /// All rows except outgoing messages, in order.
    pub(super) segments: Vec<Segment>,
    /// A copy of the rows that are delivery marks, for filtering the messages of other shards.
    pub(super) marks: Option<Blob>,
    /// The outgoing messages that were in flight. `None` if the shard had no outgoing messages at all.
    pub(super) messages: Option<Vec<Blob>>,
    /// Whether a reader has dropped `segments`, to avoid downloading them.
    #[serde(skip)]
    pub(super) is_omitted: bool,
}

/// Consecutive rows of a shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Segment {
    /// The digest of the encoded rows, after applying `patch`.
    pub(super) sha256: Digest,
    /// The rows, or an earlier version of them if there is a patch.
    pub(super) base: Blob,
    /// A hash of each row of `base`, so that a patch can be computed without downloading it.
    pub(super) hashes: Option<Blob>,
    pub(super) patch: Option<Blob>,
    /// The hashes of a few keys, by which the next backup recognizes the segment.
    pub(super) samples: Vec<u32>,
}

impl ShardLayout {
    pub(super) fn digest(&self) -> anyhow::Result<Digest> {
        Ok(blob::digest(&serde_json::to_vec(self)?))
    }

    /// Returns the blobs that a restore reads.
    pub(super) fn row_blobs(&self) -> impl Iterator<Item = &Blob> {
        let segments =
            self.segments.iter().flat_map(|segment| [&segment.base].into_iter().chain(&segment.patch));
        segments.chain(self.messages.iter().flatten())
    }

    pub(super) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.row_blobs().chain(self.segments.iter().flat_map(|segment| &segment.hashes)).chain(&self.marks)
    }
}

pub(super) fn key(id: BackupId) -> String {
    format!("{DIRECTORY}/{id}.json")
}

/// The position of a backup in the order of all backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DatedId {
    /// The time in the ID, or the bucket's time if the ID is from the future.
    pub(super) unix_s: u64,
    pub(super) id: BackupId,
}

impl DatedId {
    pub(super) fn new(id: BackupId, uploaded_unix_s: u64) -> DatedId {
        let is_plausible = id.unix_s <= uploaded_unix_s + CLOCK_SKEW_MAX_S;
        DatedId { unix_s: if is_plausible { id.unix_s } else { uploaded_unix_s }, id }
    }
}

/// Lists the backups that have an index, oldest first.
pub(super) fn list_dated(bucket: &Bucket) -> anyhow::Result<Vec<DatedId>> {
    let mut ids =
        Vec::from_iter(bucket.list_ids(DIRECTORY)?.into_iter().map(|(id, time)| DatedId::new(id, time)));
    ids.sort_unstable();
    Ok(ids)
}

pub(super) fn list(bucket: &Bucket) -> anyhow::Result<Vec<BackupId>> {
    Ok(list_dated(bucket)?.into_iter().map(|dated| dated.id).collect())
}

impl BackupIndex {
    /// Downloads an index. Returns `None` if the backup does not exist or is incomplete.
    pub fn fetch(bucket: &Bucket, id: BackupId) -> anyhow::Result<Option<BackupIndex>> {
        bucket.get(&key(id))?.map(|bytes| BackupIndex::parse(bucket, id, &bytes)).transpose()
    }

    pub(super) fn parse(bucket: &Bucket, id: BackupId, bytes: &[u8]) -> anyhow::Result<BackupIndex> {
        let parse = || {
            manifest::check_format(bytes, manifest::POOLS_FORMAT)?;
            let index: BackupIndex = serde_json::from_slice(bytes)?;
            checksum::verify(bytes, &index.manifest.written_by)?;
            index.manifest.validate()?;
            ensure!(index.shards.len() == index.manifest.shards.len(), "a shard is missing");
            for (layout, entry) in index.shards.iter().zip(&index.manifest.shards) {
                ensure!(
                    layout.digest()? == entry.file.sha256,
                    "the entry of shard {} is corrupt",
                    entry.shard
                );
            }
            Ok(index)
        };
        parse().with_context(|| format!("cannot read {}/{}", bucket.url, key(id)))
    }

    pub(super) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.shards.iter().flat_map(ShardLayout::blobs).chain(&self.components)
    }

    /// Returns the blobs that a restore reads.
    pub(super) fn required_blobs(&self) -> BTreeSet<&Blob> {
        self.shards.iter().flat_map(ShardLayout::row_blobs).chain(&self.components).collect()
    }

    /// Returns the size of the blobs that backup `id` uploaded for this index.
    pub fn bytes_added_by(&self, id: BackupId) -> u64 {
        let added: BTreeSet<&Blob> = self.blobs().filter(|blob| blob.backup == id).collect();
        added.iter().map(|blob| blob.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_from_the_future_sorts_by_its_upload() {
        let bucket = Bucket::in_memory();
        let now = shardloom_api::calendar::now_unix_ms() / 1_000;
        let ids = [now - 600, now + 100_000_000, now + 600].map(|unix_s| BackupId::generate(unix_s).unwrap());
        for id in ids {
            bucket.put(&key(id), Vec::new()).unwrap();
        }
        assert_eq!(list(&bucket).unwrap(), ids);
    }
}
