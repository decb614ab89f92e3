//! The states of shards that this node is handing out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use shardloom_protocol::shard_file::ShardFileEncoder;
use tokio::time::Instant;

use crate::cluster::frozen::FrozenShard;

/// The readings under way on this node, by their names.
#[derive(Default)]
pub(crate) struct BackupReads(Mutex<BTreeMap<u64, Reading>>);

/// A shard's state on its way out.
pub(crate) struct Reading {
    /// The state.
    pub(crate) state: Arc<FrozenShard>,
    /// What has left of it so far.
    pub(crate) encoder: ShardFileEncoder,
    /// The part that comes next, and where it begins.
    pub(crate) next: (u32, Bytes),
    /// When a part was last asked for.
    pub(crate) heard: Instant,
}

impl BackupReads {
    /// All of them; to be held briefly.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Reading>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
