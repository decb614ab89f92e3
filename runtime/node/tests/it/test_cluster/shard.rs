//! Access to a shard's state on its current owner, and fault injection for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use shardloom_cluster::shards::state::{ScanLimit, ServedState};
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::RequestId;
use shardloom_sharding::requests::history::PROCESSES_MAX;
use tokio::sync::oneshot;

use super::TestCluster;
use super::node::TestNode;

/// A handle to a shard that is being served.
pub(crate) struct TestShard<'w> {
    pub(super) cluster: &'w TestCluster,
    pub(super) id: ShardId,
}

impl TestShard<'_> {
    fn owner(&self) -> (&TestNode, Arc<ServedState>) {
        self.cluster.owner(self.id).unwrap_or_else(|| panic!("nobody serves shard {}", self.id))
    }

    /// Returns the owner's state, in which rows are stored under their namespaces.
    pub(crate) fn served(&self) -> Arc<ServedState> {
        self.owner().1
    }

    /// Returns a workload's rows in `start..end`.
    pub(crate) fn rows(&self, workload: &str, start: &[u8], end: &[u8]) -> Vec<(Bytes, Bytes)> {
        let no_limit = ScanLimit { rows: usize::MAX, bytes: usize::MAX };
        self.served().scan(workload, start, Some(end), no_limit).unwrap()
    }

    /// Writes rows without a call.
    pub(crate) async fn write(&self, workload: &str, changes: Vec<Change>) {
        let batch =
            WriteBatch { request: 0, workload: workload.into(), changes, reply: None, idempotency: None };
        self.served().write(&batch).await.unwrap();
    }

    /// Counts the batches written since the test started.
    pub(crate) fn writes(&self) -> usize {
        (self.served().last().0 - self.cluster.barriers[self.id.index()].load(Ordering::SeqCst)) as usize
    }

    /// Withholds commits from the server until [`TestShard::commit`] or the next epoch.
    pub(crate) fn hold(&self) {
        self.owner().0.handle.states().withhold_commits(self.id, true);
    }

    /// Undoes [`TestShard::hold`].
    pub(crate) fn commit(&self) {
        self.owner().0.handle.states().withhold_commits(self.id, false);
    }

    /// Delays the next write until the returned sender is used or dropped.
    pub(crate) fn delay_next_write(&self) -> oneshot::Sender<()> {
        self.served().delay_next_write()
    }

    /// Whether the write to be delayed has arrived.
    pub(crate) fn is_delaying(&self) -> bool {
        !self.served().is_write_delay_armed()
    }

    /// Makes the shard forget all earlier calls, by writing from more processes than it tracks.
    pub(crate) async fn forget_calls(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
        for process in 0..=2 * PROCESSES_MAX as u64 {
            let (request, reply) = (RequestId::new(now + process, now, now).0, Some(Bytes::from("ok")));
            let (workload, changes) = ("other".into(), Vec::new());
            let batch = WriteBatch { request, workload, changes, reply, idempotency: None };
            self.served().write(&batch).await.unwrap();
        }
    }
}
