//! Snapshots of databases that this node is exporting.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use shardloom::cluster::frozen::FrozenShard;
use shardloom_objects::sql_pages::Head;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum number of concurrent exports per node. Each one holds its shard's new writes in memory.
pub(crate) const EXPORTS_MAX: usize = 8;

/// The exports in progress on this node.
pub(crate) struct DatabaseExports {
    /// The exports that wait for their next request, by transfer ID.
    idle: Mutex<BTreeMap<u64, DatabaseExport>>,
    permits: Arc<Semaphore>,
}

/// A snapshot from which one object's database is being read.
pub(crate) struct DatabaseExport {
    pub(crate) state: Arc<FrozenShard>,
    pub(crate) head: Head,
    /// The number of bytes sent so far.
    pub(crate) offset: u64,
    /// When a part was last requested.
    pub(crate) last_request: Instant,
    pub(crate) _permit: OwnedSemaphorePermit,
}

impl Default for DatabaseExports {
    fn default() -> DatabaseExports {
        DatabaseExports { idle: Mutex::default(), permits: Arc::new(Semaphore::new(EXPORTS_MAX)) }
    }
}

impl DatabaseExports {
    /// Returns the permit for another export, or `None` if there are too many.
    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    /// Locks the table. Hold the guard only briefly.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, DatabaseExport>> {
        self.idle.lock()
    }
}
