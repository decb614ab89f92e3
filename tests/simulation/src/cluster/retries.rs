//! Writes whose replies are lost. The forwarding nodes retry them until they learn the outcome.

use std::collections::BTreeMap;

use shardloom_sharding::ids::{Position, ShardId};
use shardloom_sharding::requests::{OpenRequests, RequestHistory, RequestId};

use super::disk::{DiskShard, EntryValue};

/// The number of processes that forward writes.
pub(super) const FORWARDERS: u64 = 3;
/// The number of requests that a shard remembers. It is far below the number of unresolved ones, so that
/// evictions are frequent.
const REMEMBERED_MAX: usize = 4;
/// The reply loss rate, per thousand.
pub(super) const LOST_PERMILLE: u64 = 500;

/// The forwarders' state for the writes that they have accepted.
pub(super) struct RetryState {
    pub(super) forwarders: Vec<OpenRequests>,
    /// Requests by write number.
    pub(super) requests: BTreeMap<u64, ForwardedRequest>,
    /// The writes that are still being retried.
    pub(super) open: Vec<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct ForwardedRequest {
    pub(super) id: RequestId,
    pub(super) forwarder: usize,
    pub(super) shard: ShardId,
}

impl RetryState {
    pub(super) fn new() -> RetryState {
        let forwarders = (0..FORWARDERS).map(OpenRequests::new).collect();
        RetryState { forwarders, requests: BTreeMap::new(), open: Vec::new() }
    }

    /// Stops retrying a write.
    pub(super) fn finish(&mut self, write: u64) {
        if let Some(request) = self.requests.get(&write) {
            self.forwarders[request.forwarder].end(request.id);
        }
        self.open.retain(|open| *open != write);
    }

    /// Rebuilds an owner's request memory: first from its database, and then from its unapplied log.
    pub(super) fn memory(&self, disk: &DiskShard) -> RequestHistory {
        let mut memory = RequestHistory::default();
        let record = |memory: &mut RequestHistory, index: usize, value: &EntryValue| {
            if let Some(request) = value.and_then(|write| self.requests.get(&write)) {
                memory.record(request.id, Position(index as u64 + 1), |_| ());
                memory.shrink(REMEMBERED_MAX, |_| ());
            }
        };
        let (visible_values, stored_count) = (disk.visible_values(), disk.state.len());
        for (index, value) in visible_values.iter().enumerate() {
            if index == stored_count {
                memory = RequestHistory::decode(&memory.encode()).unwrap_or_default();
            }
            record(&mut memory, index, value);
        }
        memory
    }
}
