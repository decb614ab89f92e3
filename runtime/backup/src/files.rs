//! The interface through which a restore reads a backup, from a directory or from a bucket.

use shardloom_protocol::shard_file::StateRow;

use crate::manifest::{FileEntry, ShardEntry};

/// Receives rows one at a time.
pub type RowSink<'a> = dyn FnMut(StateRow) -> anyhow::Result<()> + 'a;

/// The shards and components of a backup.
pub trait BackupFiles: Sync {
    /// Passes each row of a shard to `sink`, in order. If this fails, for example because a checksum does
    /// not match, the rows already passed must be discarded.
    fn rows(&self, entry: &ShardEntry, sink: &mut RowSink<'_>) -> anyhow::Result<()>;

    /// Verifies the checksums of a shard that [`BackupFiles::rows`] does not verify.
    fn check_shard(&self, _entry: &ShardEntry) -> anyhow::Result<()> {
        Ok(())
    }

    /// Reads and verifies a component.
    fn component(&self, entry: &FileEntry) -> anyhow::Result<Vec<u8>>;
}
