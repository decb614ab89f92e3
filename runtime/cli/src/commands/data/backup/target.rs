//! The interface through which a backup is written, and its implementations for directories and buckets.

use std::io::Write;
use std::path::PathBuf;

use shardloom_backup::bucket::upload::{BackupMode, BucketUpload};
use shardloom_backup::dir::BackupDir;
use shardloom_backup::manifest::{BackupManifest, FileEntry, ShardEntry};
use shardloom_backup::sent_messages;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::shard_file::{ShardFileEncoder, ShardFileHeader};
use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};

use super::contents;
use super::row_filter::WorkloadSelection;
use crate::client::Client;
use crate::shard_work::with_retry;

/// The option that an operation records for [`BackupMode::Full`].
pub(super) const FULL_OPTION: &str = "--full";

/// The destination of a backup.
pub(crate) trait BackupTarget: Sync {
    /// Returns the path or URL of the backup.
    fn location(&self) -> PathBuf;

    /// Returns the command-line options that are needed to resume the backup.
    fn options(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the number of bytes uploaded so far, if the destination is remote.
    fn bytes_sent(&self) -> Option<u64> {
        None
    }

    /// Starts a pass over all shards. `generation` identifies the cluster, its history of deletions and
    /// restores, and the selected workloads.
    fn start_attempt(&self, _generation: Digest) {}

    fn save_shard(
        &self,
        client: &Client,
        shard: u32,
        selection: WorkloadSelection<'_>,
    ) -> anyhow::Result<ShardEntry>;

    /// Saves a file without rows in place of an unavailable shard.
    fn save_empty_shard(&self, shard: u32) -> anyhow::Result<ShardEntry>;

    /// Removes the senders' copies of messages that their receivers in this backup have accepted.
    fn remove_delivered(&self, shards: Vec<ShardEntry>) -> anyhow::Result<Vec<ShardEntry>>;

    fn save_component(&self, sha256: Digest, bytes: &[u8]) -> anyhow::Result<FileEntry>;

    /// Completes the backup.
    fn finish(&self, manifest: &BackupManifest) -> anyhow::Result<()>;
}

impl BackupTarget for BackupDir {
    fn location(&self) -> PathBuf {
        self.path().to_owned()
    }

    fn save_shard(
        &self,
        client: &Client,
        shard: u32,
        selection: WorkloadSelection<'_>,
    ) -> anyhow::Result<ShardEntry> {
        let (file, (header, contents)) = with_retry(&format!("shard {shard}"), || {
            self.write(BackupDir::shard_file(shard), |file| contents::read(client, shard, selection, file))
        })?;
        let (stamp, position) = (header.tail.stamp.0, header.tail.position.0);
        Ok(ShardEntry { shard, file, rows: contents.rows, stamp, position, etag: None })
    }

    fn save_empty_shard(&self, shard: u32) -> anyhow::Result<ShardEntry> {
        let (file, ()) =
            self.write(BackupDir::shard_file(shard), |file| Ok(file.write_all(&empty_shard_file(shard))?))?;
        Ok(ShardEntry { shard, file, rows: 0, stamp: 0, position: 0, etag: None })
    }

    fn remove_delivered(&self, shards: Vec<ShardEntry>) -> anyhow::Result<Vec<ShardEntry>> {
        sent_messages::remove_delivered(self, &shards)
    }

    fn save_component(&self, sha256: Digest, bytes: &[u8]) -> anyhow::Result<FileEntry> {
        Ok(self.write(BackupDir::component_file(&sha256), |file| Ok(file.write_all(bytes)?))?.0)
    }

    fn finish(&self, manifest: &BackupManifest) -> anyhow::Result<()> {
        self.write_manifest(manifest)
    }
}

impl BackupTarget for BucketUpload<'_> {
    fn location(&self) -> PathBuf {
        self.bucket().url.with_backup(Some(self.id())).to_string().into()
    }

    fn options(&self) -> Vec<String> {
        Vec::from_iter((self.mode() == BackupMode::Full).then(|| FULL_OPTION.to_owned()))
    }

    fn bytes_sent(&self) -> Option<u64> {
        Some(self.bucket().traffic.sent())
    }

    fn start_attempt(&self, generation: Digest) {
        BucketUpload::start_attempt(self, generation);
    }

    fn save_shard(
        &self,
        client: &Client,
        shard: u32,
        selection: WorkloadSelection<'_>,
    ) -> anyhow::Result<ShardEntry> {
        // The shard goes through a file, because the node aborts a read that waits for a slow bucket.
        BucketUpload::save_shard(self, shard, |known_etag| {
            with_retry(&format!("shard {shard}"), || {
                contents::download_if_changed(client, shard, selection, known_etag)
            })
        })
    }

    fn save_empty_shard(&self, shard: u32) -> anyhow::Result<ShardEntry> {
        self.store_shard(shard, &empty_shard_file(shard)[..])
    }

    fn remove_delivered(&self, shards: Vec<ShardEntry>) -> anyhow::Result<Vec<ShardEntry>> {
        BucketUpload::remove_delivered(self, shards)
    }

    fn save_component(&self, sha256: Digest, bytes: &[u8]) -> anyhow::Result<FileEntry> {
        BucketUpload::save_component(self, sha256, bytes)
    }

    fn finish(&self, manifest: &BackupManifest) -> anyhow::Result<()> {
        BucketUpload::finish(self, manifest)
    }
}

fn empty_shard_file(shard: u32) -> Vec<u8> {
    let mut encoder = ShardFileEncoder::default();
    let tail = Tail { stamp: Epoch(0), position: Position(0) };
    [encoder.header(&ShardFileHeader { shard: ShardId(shard), tail }), encoder.finish()].concat()
}
