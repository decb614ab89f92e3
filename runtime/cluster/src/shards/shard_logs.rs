//! The shard logs and seals in the node's write-ahead log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use shardloom_protocol::batch::LoggedBatch;
use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};
use shardloom_sharding::protocol::log::LogIndex;
use shardloom_sharding::protocol::messages::{Entry, EntryBody};
use shardloom_sharding::protocol::node::AppendRange;
use shardloom_sharding::protocol::record::{Record as CoreRecord, StoredShard, StoredState};
use shardloom_store::{LogId, Record, Wal};

use crate::shards::log_entries::{self, LoggedEntry, ShardLogError, ShardLogReader};
use crate::shards::seals::Seals;
use crate::shards::state::{StateCopy, StateDb, StateError, Unflushed};

/// The maximum bytes returned by one log read.
const READ_BYTES_MAX: usize = 1 << 20;
/// The size of one submission to the write-ahead log. It can be exceeded by one record from the core.
const SUBMIT_BYTES_MAX: usize = 1 << 20;
/// The approximate overhead of a record.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// The shard logs of this node.
#[derive(Debug)]
pub struct ShardLogs {
    wal: Wal,
    reader: ShardLogReader,
    seals: Arc<Seals>,
    /// The last submitted position of each log. A missing log is new and empty.
    last: BTreeMap<ShardId, Position>,
    state: Arc<StateDb>,
    unflushed: Arc<Unflushed>,
    /// State copies that become unused once the last translated records are durable.
    garbage: Vec<StateCopy>,
    /// The appends among the last translated records, sorted by shard, each with its preceding entry.
    fresh: Vec<(ShardId, Tail, Vec<Entry>)>,
    /// Space for encoding the next entries.
    buffer: BytesMut,
}

impl ShardLogs {
    /// Reads the stamps of every log. Blocks on disk I/O.
    pub(crate) fn open(
        wal: Wal,
        seals: Arc<Seals>,
        state: Arc<StateDb>,
        unflushed: Arc<Unflushed>,
    ) -> Result<(ShardLogs, Vec<StoredShard>), ShardLogError> {
        let reader = ShardLogReader::new(wal.clone());
        let (last, garbage) = (BTreeMap::new(), Vec::new());
        let mut logs = ShardLogs {
            wal,
            reader,
            seals,
            last,
            state,
            unflushed,
            garbage,
            fresh: Vec::new(),
            buffer: BytesMut::new(),
        };
        let mut stored_shards = Vec::new();
        for shard in logs.seals.shards() {
            let applied = logs.state.current(shard).meta.applied;
            let is_damaged = logs.state.is_damaged(shard);
            let state = if is_damaged { StoredState::Damaged } else { StoredState::Intact };
            let log = logs.read_index(shard, applied, state)?;
            let seal = logs.seals.get(shard);
            if seal != Epoch(0) || log.is_some() {
                let log = log.unwrap_or_default();
                stored_shards.push(StoredShard { shard, seal, log, applied: applied.position, state });
            }
        }
        Ok((logs, stored_shards))
    }

    /// Builds the stamp index of a log. After a purge, the index starts at an entry whose stamp is known: the
    /// log's first entry, or else the last entry applied to the state. If the state is damaged and the stamp
    /// is unknown, it is 0, which no entry has.
    fn read_index(
        &mut self,
        shard: ShardId,
        applied: Tail,
        state: StoredState,
    ) -> Result<Option<LogIndex>, ShardLogError> {
        let id = LogId::shard(shard);
        let Some(last) = self.wal.last_index(id) else { return Ok(None) };
        self.last.insert(shard, Position(last));
        let purged_index = self.wal.purged_index(id).unwrap_or(0);
        let entries = match self.wal.first_index(id) {
            Some(first) => self.read(shard, Position(first), Position(last))?,
            None => Vec::new(),
        };
        let mut entries = entries.into_iter().map(|entry| entry.at);
        let mut index = if purged_index == 0 {
            LogIndex::default()
        } else if state == StoredState::Damaged {
            let known_base = Some(applied).filter(|applied| applied.position.0 == purged_index);
            let unknown = Tail { stamp: Epoch(0), position: Position(purged_index) };
            LogIndex::starting_after(entries.next().or(known_base).unwrap_or(unknown))
        } else if applied.position.0 > purged_index {
            LogIndex::starting_after(entries.next().unwrap_or(applied))
        } else {
            LogIndex::starting_after(applied)
        };
        for entry in entries {
            index.push(entry.stamp);
        }
        Ok(Some(index))
    }

    /// Reads entries `first..=last`, including submitted ones.
    fn read(
        &self,
        shard: ShardId,
        first: Position,
        last: Position,
    ) -> Result<Vec<LoggedEntry>, ShardLogError> {
        let (mut entries, mut next) = (Vec::new(), first);
        while next <= last {
            let mut log_entries = self.reader.read(shard, next, last, READ_BYTES_MAX)?;
            let Some(end) = log_entries.last() else { break };
            next = end.at.position.next();
            entries.append(&mut log_entries);
        }
        Ok(entries)
    }

    /// Reads entries from `first..=last` for one message: at most `bytes_max`, but at least one entry.
    pub(crate) fn read_some(
        &self,
        shard: ShardId,
        first: Position,
        last: Position,
        bytes_max: usize,
    ) -> Result<Vec<LoggedEntry>, ShardLogError> {
        if first > last { Ok(Vec::new()) } else { self.reader.read(shard, first, last, bytes_max) }
    }

    /// Returns the entries of a range, if its owner has just appended exactly those. This saves reading them
    /// back for each follower.
    pub(crate) fn fresh_entries(&self, range: &AppendRange) -> Option<&[Entry]> {
        let index = self.fresh.binary_search_by_key(&range.shard.shard, |(shard, ..)| *shard).ok()?;
        let (_, previous, entries) = &self.fresh[index];
        let is_match = *previous == range.previous
            && previous.position.0 + entries.len() as u64 == range.last.0
            && entries.last()?.stamp == range.shard.epoch;
        is_match.then_some(entries)
    }

    pub(crate) fn forget_fresh(&mut self) {
        self.fresh.clear();
    }

    /// Returns whether the entries `first..=last` take more than `bytes`, without reading them.
    pub(crate) fn exceeds(&self, shard: ShardId, first: Position, last: Position, bytes: usize) -> bool {
        self.wal.exceeds(LogId::shard(shard), first.0..last.0 + 1, bytes)
    }

    /// Translates the core's records into size-limited submissions to the write-ahead log, preserving their
    /// order. Submit them immediately, because the next call depends on them. Fails if the core installs a
    /// snapshot that has not arrived.
    pub(crate) fn translate(&mut self, records: Vec<CoreRecord>) -> Result<Vec<Vec<Record>>, StateError> {
        let mut submissions = Vec::new();
        let mut out = Vec::with_capacity(records.len());
        let mut bytes = 0;
        self.forget_fresh();
        for record in records {
            let start_index = out.len();
            match record {
                CoreRecord::Seal { epoch, shards } => self.seals.seal(epoch, &shards, &mut out),
                CoreRecord::Append { shard, previous, entries } => {
                    self.append(shard, previous, &entries, &mut out);
                    self.fresh.push((shard, previous, entries));
                }
                CoreRecord::Truncate { shard, base } => {
                    out.push(Record::Purge { log: LogId::shard(shard), upto: base.position.0 });
                }
                CoreRecord::Snapshot { shard, base, snapshot } => {
                    self.unflushed.mark_replaced(shard);
                    let (generation, old_copy) = self.state.install(StateCopy::from_snapshot_id(snapshot))?;
                    self.garbage.push(old_copy);
                    self.last.insert(shard, base.position);
                    out.push(generation.record(shard));
                    out.push(Record::Drop { log: LogId::shard(shard) });
                    out.push(Record::Purge { log: LogId::shard(shard), upto: base.position.0 });
                }
                CoreRecord::Restore { shard, base, snapshot } => {
                    self.unflushed.mark_replaced(shard);
                    let (generation, old_copy) = self.state.install(StateCopy::from_snapshot_id(snapshot))?;
                    self.garbage.push(old_copy);
                    out.push(generation.record(shard));
                    out.push(Record::Purge { log: LogId::shard(shard), upto: base.position.0 });
                }
                CoreRecord::Drop { shard } => {
                    if self.last.remove(&shard).is_some() {
                        self.unflushed.mark_replaced(shard);
                        let (generation, old_copy) = self.state.reset(shard);
                        self.garbage.push(old_copy);
                        out.push(generation.record(shard));
                        out.push(Record::Drop { log: LogId::shard(shard) });
                    }
                }
            }
            // A large record shares no submission, because the sum could exceed the log's queue.
            let added_bytes: usize = out[start_index..].iter().map(record_bytes).sum();
            if bytes + added_bytes > SUBMIT_BYTES_MAX {
                submissions.push(out.drain(..start_index).collect());
                bytes = 0;
            }
            bytes += added_bytes;
        }
        self.fresh.sort_unstable_by_key(|(shard, ..)| *shard);
        submissions.push(out);
        submissions.retain(|records| !records.is_empty());
        Ok(submissions)
    }

    /// Records that the translated records were submitted. The state rows that they make obsolete can be
    /// deleted once they are durable.
    pub(crate) fn mark_submitted(&mut self) {
        if !self.garbage.is_empty() {
            self.unflushed.delete(self.garbage.drain(..));
        }
    }

    fn append(&mut self, shard: ShardId, previous: Tail, entries: &[Entry], out: &mut Vec<Record>) {
        let log = LogId::shard(shard);
        let mut position = previous.position;
        if self.last.get(&shard).is_some_and(|last| *last > position) {
            out.push(Record::Truncate { log, from: position.0 + 1 });
        }
        let mut bytes = 0;
        for entry in entries {
            position = position.next();
            if let EntryBody::Batch(batch) = &entry.body
                && let freed_bytes @ 1.. = LoggedBatch::freed_bytes(batch)
            {
                self.unflushed.record_freed(shard, position, freed_bytes);
            }
            let payload = log_entries::encode(entry, &mut self.buffer);
            bytes += payload.len();
            out.push(Record::Append { log, index: position.0, payload });
        }
        self.last.insert(shard, position);
        self.unflushed.record_logged(shard, bytes as u64);
    }
}

fn record_bytes(record: &Record) -> usize {
    let payload = match record {
        Record::Append { payload, .. } => payload.len(),
        Record::Set { value, .. } => value.len(),
        _ => 0,
    };
    RECORD_OVERHEAD_BYTES + payload
}
