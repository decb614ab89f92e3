//! Shard snapshots that this node is serving to backups.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use shardloom::cluster::frozen::FrozenShard;
use shardloom_protocol::shard_file::ShardFileEncoder;
use tokio::time::Instant;

/// The reads in progress on this node, by transfer ID.
#[derive(Default)]
pub(crate) struct BackupReads(Mutex<BTreeMap<u64, BackupRead>>);

/// A shard snapshot that is being read for a backup.
pub(crate) struct BackupRead {
    pub(crate) state: Arc<FrozenShard>,
    /// Encoder for the shard file, holding the state of the output so far.
    pub(crate) encoder: ShardFileEncoder,
    /// Number and start key of the next part.
    pub(crate) next: (u32, Bytes),
    /// When a part was last requested.
    pub(crate) last_request: Instant,
}

impl BackupReads {
    /// Locks the table. Hold the guard only briefly.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, BackupRead>> {
        self.0.lock()
    }
}
