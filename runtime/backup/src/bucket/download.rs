//! Reads a backup from a bucket.
//!
//! All blobs are downloaded before a restore changes anything, so neither an outage nor a prune can stop it
//! halfway. They stay compressed in a temporary file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, ensure};
use bytes::Bytes;
use shardloom_protocol::digest::Digest;

use super::blob::{self, Blob};
use super::client::Bucket;
use super::index::{self, BackupIndex, ShardLayout};
use super::scratch::ScratchFile;
use super::{messages, segments};
use crate::bucket_url::BackupId;
use crate::files::{BackupFiles, RowSink};
use crate::manifest::{BackupManifest, FileEntry, ShardEntry};
use crate::parallel::map_shards;

/// Downloads the index of a backup. Also returns the digest that identifies the backup in a restore.
pub fn find(bucket: &Bucket, id: BackupId) -> anyhow::Result<(BackupIndex, Digest)> {
    let url = &bucket.url;
    let bytes = bucket.get(&index::key(id))?.with_context(|| {
        format!("{url} has no complete backup {id}; run `shardloom backups list {url}` to list the backups")
    })?;
    Ok((BackupIndex::parse(bucket, id, &bytes)?, blob::digest(&bytes)))
}

/// Verifies the blobs that later backups read, but a restore does not.
pub fn verify_auxiliary_blobs(bucket: &Bucket, index: &BackupIndex) -> anyhow::Result<()> {
    let blobs = &BTreeSet::from_iter(index.blobs()) - &index.required_blobs();
    map_shards(blobs, |blob| blob.decode(&blob.download(bucket)?).map(drop)).map(drop)
}

/// Returns the number of bytes that [`DownloadedBackup::fetch`] downloads.
pub fn total_bytes(index: &BackupIndex) -> u64 {
    index.required_blobs().iter().map(|blob| blob.bytes).sum()
}

/// Downloads one component, if the backup has it.
pub fn component(bucket: &Bucket, index: &BackupIndex, digest: Digest) -> anyhow::Result<Option<Bytes>> {
    index
        .components
        .iter()
        .find(|blob| blob.sha256 == digest)
        .map(|blob| blob.decode(&blob.download(bucket)?))
        .transpose()
}

/// Reduces an index to one shard, and the messages that the other shards had in flight.
pub fn narrow(index: &mut BackupIndex, shard: u32) {
    index.components.clear();
    for (_, layout) in (0..).zip(&mut index.shards).filter(|(number, _)| *number != shard) {
        layout.segments.clear();
        layout.is_omitted = true;
    }
}

pub struct DownloadedBackup {
    shards: Vec<ShardLayout>,
    components: Vec<Blob>,
    scratch: ScratchFile,
    locations: BTreeMap<Blob, Range<u64>>,
}

impl DownloadedBackup {
    /// Downloads a backup. `on_progress` receives the size of each downloaded blob.
    pub fn fetch(
        bucket: &Bucket,
        index: BackupIndex,
        on_progress: impl Fn(u64) + Sync,
    ) -> anyhow::Result<(DownloadedBackup, BackupManifest)> {
        let scratch = ScratchFile::create()?;
        let locations = map_shards(index.required_blobs(), |blob| {
            let range = scratch.append(&blob.download(bucket)?)?;
            on_progress(blob.bytes);
            Ok((*blob, range))
        })?;
        let locations = locations.into_iter().collect();
        let BackupIndex { manifest, components, shards, .. } = index;
        Ok((DownloadedBackup { shards, components, scratch, locations }, manifest))
    }

    fn read(&self, blob: &Blob) -> anyhow::Result<Bytes> {
        blob.decode(&self.scratch.read(&self.locations[blob])?)
    }
}

impl BackupFiles for DownloadedBackup {
    fn rows(&self, entry: &ShardEntry, sink: &mut RowSink<'_>) -> anyhow::Result<()> {
        let layout = &self.shards[entry.shard as usize];
        let mut batches = layout.messages.iter().flatten();
        let mut batch = Vec::new().into_iter().peekable();
        let mut rows = 0;
        // Emits the messages that precede the segments' row at `offset`.
        let mut emit_messages = |offset: u64, sink: &mut RowSink<'_>| -> anyhow::Result<u64> {
            let mut count = 0;
            loop {
                if batch.peek().is_none()
                    && let Some(blob) = batches.next()
                {
                    batch = messages::decode(&self.read(blob)?)?.into_iter().peekable();
                }
                let Some(message) = batch.next_if(|message| message.offset <= offset) else {
                    return Ok(count);
                };
                sink(message.row)?;
                count += 1;
            }
        };
        if layout.is_omitted {
            return emit_messages(u64::MAX, sink).map(drop);
        }
        let mut offset = 0;
        for segment in &layout.segments {
            for row in segments::read(segment, |blob| self.read(blob))? {
                rows += emit_messages(offset, sink)? + 1;
                sink(row)?;
                offset += 1;
            }
        }
        rows += emit_messages(offset, sink)?;
        ensure!(rows == entry.rows, "the row count of shard {} does not match the index", entry.shard);
        Ok(())
    }

    fn component(&self, entry: &FileEntry) -> anyhow::Result<Vec<u8>> {
        let blob = self.components.iter().find(|blob| blob.sha256 == entry.sha256);
        Ok(self.read(blob.with_context(|| format!("the index has no {}", entry.file))?)?.into())
    }
}
