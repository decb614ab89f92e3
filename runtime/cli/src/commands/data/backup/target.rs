//! The interface through which a backup is written, and its implementation for a directory.

use std::io::Write;
use std::path::PathBuf;

use shardloom_protocol::digest::Digest;

use super::dir::BackupDir;
use super::manifest::{BackupManifest, FileEntry, ShardEntry};
use super::{contents, sent_messages};
use crate::client::Client;
use crate::shard_work::with_retry;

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

    /// Starts a pass over all shards. `generation` identifies the cluster and its history of deletions and
    /// restores.
    fn start_attempt(&self, _generation: Digest) {}

    fn save_shard(&self, client: &Client, shard: u32) -> anyhow::Result<ShardEntry>;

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

    fn save_shard(&self, client: &Client, shard: u32) -> anyhow::Result<ShardEntry> {
        let (file, (header, contents)) = with_retry(&format!("shard {shard}"), || {
            self.write(BackupDir::shard_file(shard), |file| contents::read(client, shard, file))
        })?;
        let (stamp, position) = (header.tail.stamp.0, header.tail.position.0);
        Ok(ShardEntry { shard, file, rows: contents.rows, stamp, position })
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
