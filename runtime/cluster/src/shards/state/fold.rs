//! Folds consecutive log entries into their net effect per key.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use shardloom_protocol::batch::BatchReader;
use shardloom_sharding::ids::{Position, ShardId};
use shardloom_sharding::requests::{RequestHistory, RequestId};

use super::error::StateError;
use super::keys::state_key;
use super::limits::{FOLD_BYTES_MAX, REPLIES_MAX, RETAINED_BYTES, RETAINED_ENTRIES};
use super::meta::{ShardMeta, StoredReply};
use crate::shards::log_entries::{LoggedEntry, ShardLogReader};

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
    /// The sizes of the last entries.
    tail_bytes: VecDeque<usize>,
}

impl Fold {
    /// Starts a fold at the state's applied position.
    pub(crate) fn new(shard: ShardId, meta: ShardMeta, requests: RequestHistory) -> Fold {
        Fold {
            shard,
            meta,
            requests,
            values: BTreeMap::new(),
            replies: BTreeMap::new(),
            tail_bytes: VecDeque::new(),
        }
    }

    /// Applies the log up to `last`, or until it has read `bytes_max`. Returns the bytes read. Blocks on disk
    /// I/O.
    pub(crate) fn read(
        &mut self,
        log: &ShardLogReader,
        last: Position,
        bytes_max: usize,
    ) -> Result<usize, StateError> {
        let mut bytes = 0;
        while self.meta.applied.position < last && bytes < bytes_max {
            let next = self.meta.applied.position.next();
            let entries = log.read(self.shard, next, last, FOLD_BYTES_MAX)?;
            if entries.is_empty() {
                return Err(StateError::Gap { shard: self.shard, position: next });
            }
            for entry in entries {
                let entry_bytes = entry.batch.as_ref().map_or(0, Bytes::len);
                bytes += entry_bytes;
                if self.tail_bytes.len() == RETAINED_ENTRIES {
                    self.tail_bytes.pop_front();
                }
                self.tail_bytes.push_back(entry_bytes);
                self.apply(entry)?;
            }
        }
        Ok(bytes)
    }

    /// Returns the position up to which the log may be purged once this fold is stored. A short tail remains.
    pub(crate) fn purgeable(&self) -> Position {
        let mut sum = 0;
        let fitting = self.tail_bytes.iter().rev().take_while(|bytes| {
            sum += **bytes;
            sum <= RETAINED_BYTES
        });
        // If all fit, assume that the entries from before this fold are small too.
        let retained = Some(fitting.count()).filter(|count| *count < self.tail_bytes.len());
        Position(self.meta.applied.position.0.saturating_sub(retained.unwrap_or(RETAINED_ENTRIES) as u64))
    }

    /// Applies the next entry. Fails if the entry is out of order or is not a valid batch.
    pub(super) fn apply(&mut self, entry: LoggedEntry) -> Result<(), StateError> {
        let (shard, position) = (self.shard, entry.at.position);
        if position != self.meta.applied.position.next() {
            return Err(StateError::Gap { shard, position: self.meta.applied.position.next() });
        }
        self.meta.applied = entry.at;
        let Some(batch) = entry.batch else { return Ok(()) };
        let malformed = |source| StateError::Entry { shard, position, source };
        let mut batch = BatchReader::new(batch).map_err(malformed)?;
        while let Some(change) = batch.next_change().map_err(malformed)? {
            self.values.insert(state_key(batch.workload(), &change.key), change.value);
        }
        self.meta.grow(batch.workload(), batch.growth);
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
