//! Folds consecutive log entries into their net effect per key.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_protocol::batch::LoggedBatch;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::{RequestHistory, RequestId};

use super::error::StateError;
use super::keys::state_key;
use super::limits::REPLIES_MAX;
use super::meta::{ShardMeta, StoredReply};
use crate::shards::log_entries::LoggedEntry;

/// The net effect of consecutive log entries.
#[derive(Debug)]
pub(crate) struct Fold {
    shard: ShardId,
    /// The metadata as of the last entry.
    pub(crate) meta: ShardMeta,
    /// The requests that may still be retried, as of the last entry.
    pub(crate) requests: RequestHistory,
    /// The last value of each changed key, by [`state_key`].
    pub(crate) values: BTreeMap<Bytes, Option<Bytes>>,
    /// The newest replies, by ordinal.
    pub(crate) replies: BTreeMap<u64, StoredReply>,
}

impl Fold {
    /// Starts a fold at the state's applied position.
    pub(crate) fn new(shard: ShardId, meta: ShardMeta, requests: RequestHistory) -> Fold {
        Fold { shard, meta, requests, values: BTreeMap::new(), replies: BTreeMap::new() }
    }

    /// Applies the next entry. Fails if the entry is out of order or is not a valid batch.
    pub(crate) fn apply(&mut self, entry: LoggedEntry) -> Result<(), StateError> {
        let (shard, position) = (self.shard, entry.at.position);
        if position != self.meta.applied.position.next() {
            return Err(StateError::Gap { shard, position: self.meta.applied.position.next() });
        }
        self.meta.applied = entry.at;
        let Some(batch) = entry.batch else { return Ok(()) };
        let LoggedBatch { batch, growth } =
            LoggedBatch::decode(batch).map_err(|source| StateError::Entry { shard, position, source })?;
        for change in batch.changes {
            self.values.insert(state_key(&batch.workload, &change.key), change.value);
        }
        self.meta.grow(&batch.workload, growth);
        if let Some(reply) = batch.reply {
            self.requests.record(RequestId(batch.request), position, |_| ());
            let ordinal = self.meta.replies;
            self.meta.replies += 1;
            let stored_reply = StoredReply { ordinal, position, request: batch.request, reply };
            self.replies.insert(ordinal, stored_reply);
            if self.replies.len() > REPLIES_MAX {
                self.replies.pop_first();
            }
        }
        Ok(())
    }
}
