//! The state of one shard, at whichever node serves it, and the faults that it can have.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use shardloom_cluster::shards::state::{ScanLimit, ServedState};
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::RequestId;
use shardloom_sharding::requests::memory::PROCESSES_MAX;
use tokio::sync::oneshot;

use super::World;
use super::node::Node;

/// A shard that is served.
pub(crate) struct Shard<'w> {
    pub(super) world: &'w World,
    pub(super) id: ShardId,
}

impl Shard<'_> {
    fn owner(&self) -> (&Node, Arc<ServedState>) {
        self.world.owner(self.id).unwrap_or_else(|| panic!("nobody serves shard {}", self.id))
    }

    /// What its owner has. Rows are under their namespaces there.
    pub(crate) fn served(&self) -> Arc<ServedState> {
        self.owner().1
    }

    /// All rows of a workload from `start` to before `end`.
    pub(crate) fn rows(&self, workload: &str, start: &[u8], end: &[u8]) -> Vec<(Bytes, Bytes)> {
        let all = ScanLimit { rows: usize::MAX, bytes: usize::MAX };
        self.served().scan(workload, start, Some(end), all).unwrap()
    }

    /// Writes rows without a call.
    pub(crate) async fn write(&self, workload: &str, changes: Vec<Change>) {
        let batch =
            WriteBatch { request: 0, workload: workload.into(), changes, reply: None, idempotency: None };
        self.served().write(&batch).await.unwrap();
    }

    /// How many batches were written since the test began.
    pub(crate) fn writes(&self) -> usize {
        (self.served().last().0 - self.world.barriers[self.id.index()].load(Ordering::SeqCst)) as usize
    }

    /// Keeps all commits from the server, until [`Shard::commit`] or the next epoch.
    pub(crate) fn hold(&self) {
        self.owner().0.handle.states().withhold_commits(self.id, true);
    }

    /// Undoes [`Shard::hold`].
    pub(crate) fn commit(&self) {
        self.owner().0.handle.states().withhold_commits(self.id, false);
    }

    /// Has the next write wait until something is sent, or the sender dropped.
    pub(crate) fn delay_next_write(&self) -> oneshot::Sender<()> {
        self.served().delay_next_write()
    }

    /// Whether that write has come.
    pub(crate) fn is_delaying(&self) -> bool {
        !self.served().will_delay_a_write()
    }

    /// Has it forget all calls so far: more nodes than it remembers write after them.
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
