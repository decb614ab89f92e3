//! A simulated disk that loses unsynced writes in a crash. Records apply to memory at once, and become
//! durable only after a sync.

use std::collections::VecDeque;
use std::sync::Arc;

use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};
use shardloom_sharding::protocol::log::LogIndex;
use shardloom_sharding::protocol::messages::{Entry, EntryBody};
use shardloom_sharding::protocol::record::{Record, SnapshotId, StoredShard, StoredState, WriteSeq};

/// The number of a write, or `None` for a barrier.
pub(super) type EntryValue = Option<u64>;

/// The state of a shard: the value at each log position, starting with the first.
pub(super) type ShardContents = Arc<Vec<EntryValue>>;

/// A snapshot, stored in a side tree.
#[derive(Clone, Debug)]
pub(super) struct DiskSnapshot {
    /// The last entry that the snapshot includes.
    pub(super) base: Tail,
    pub(super) state: ShardContents,
}

/// A disk's data for one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskShard {
    pub(super) seal: Epoch,
    /// The last entry that was truncated from the log.
    pub(super) base: Tail,
    /// The entries after `base`.
    pub(super) log: Vec<Entry>,
    /// The applied state, up to position `state.len()`.
    pub(super) state: ShardContents,
    pub(super) damaged: bool,
}

/// Decodes the value of an entry.
pub(super) fn value(entry: &Entry) -> EntryValue {
    match &entry.body {
        EntryBody::Barrier => None,
        EntryBody::Batch(bytes) => bytes.as_ref().try_into().ok().map(u64::from_le_bytes),
    }
}

impl DiskShard {
    /// Returns the position of the last entry.
    pub(super) fn last(&self) -> Position {
        Position(self.base.position.0 + self.log.len() as u64)
    }

    /// Returns the entries after `previous`, up to and including `last`.
    pub(super) fn read(&self, previous: Position, last: Position) -> Vec<Entry> {
        let start = (previous.0 - self.base.position.0) as usize;
        let end = (last.0 - self.base.position.0) as usize;
        self.log[start..end].to_vec()
    }

    /// Returns the stamp and position of an entry in the log or at its base.
    fn tail_at(&self, position: Position) -> Tail {
        match position.0.checked_sub(self.base.position.0) {
            Some(0) | None => self.base,
            Some(n) => Tail { stamp: self.log[n as usize - 1].stamp, position },
        }
    }

    /// Returns everything that a guest would read: the state, followed by the unapplied log.
    pub(super) fn visible_values(&self) -> Vec<EntryValue> {
        let mut values: Vec<EntryValue> = self.state.to_vec();
        let skip = (values.len() as u64).saturating_sub(self.base.position.0) as usize;
        values.extend(self.log.iter().skip(skip).map(value));
        values
    }

    fn write(&mut self, record: &Record, snapshot: impl Fn(SnapshotId) -> Option<DiskSnapshot>) {
        match record {
            Record::Seal { epoch, .. } => self.seal = *epoch,
            Record::Append { previous, entries, .. } => {
                self.log.truncate(previous.position.0.saturating_sub(self.base.position.0) as usize);
                self.log.extend(entries.iter().cloned());
            }
            Record::Snapshot { base, snapshot: id, .. } => {
                if let Some(snapshot) = snapshot(*id) {
                    self.base = *base;
                    self.log.clear();
                    self.state = snapshot.state;
                    self.damaged = false;
                }
            }
            Record::Restore { base, snapshot: id, .. } => {
                if let Some(snapshot) = snapshot(*id) {
                    let dropped_count = base.position.0.saturating_sub(self.base.position.0) as usize;
                    self.log.drain(..dropped_count.min(self.log.len()));
                    self.base = *base;
                    self.state = snapshot.state;
                    self.damaged = false;
                }
            }
            Record::Truncate { base, .. } => {
                let dropped_count = base.position.0.saturating_sub(self.base.position.0) as usize;
                self.log.drain(..dropped_count.min(self.log.len()));
                self.base = *base;
            }
            Record::Drop { .. } => {
                let seal = self.seal;
                *self = DiskShard { seal, ..DiskShard::default() };
            }
        }
    }
}

/// One node's disk.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    /// The current contents, including unsynced writes.
    pub(super) shards: Vec<DiskShard>,
    durable: Vec<DiskShard>,
    queue: VecDeque<(WriteSeq, Record)>,
    snapshots: Vec<DiskSnapshot>,
}

impl Disk {
    pub(super) fn new(shard_count: u32) -> Disk {
        let shards = vec![DiskShard::default(); shard_count as usize];
        Disk { durable: shards.clone(), shards, queue: VecDeque::new(), snapshots: Vec::new() }
    }

    /// Stores a snapshot in a side tree.
    pub(super) fn store_snapshot(&mut self, snapshot: DiskSnapshot) -> SnapshotId {
        self.snapshots.push(snapshot);
        SnapshotId(self.snapshots.len() as u64 - 1)
    }

    /// Applies a record in memory and queues it for the next sync.
    pub(super) fn write(&mut self, seq: WriteSeq, record: Record) {
        apply(&mut self.shards, &self.snapshots, &record);
        self.queue.push_back((seq, record));
    }

    /// Returns the newest unsynced write.
    pub(super) fn newest_unsynced(&self) -> Option<WriteSeq> {
        self.queue.back().map(|(seq, _)| *seq)
    }

    /// Makes all writes up to `last_write` durable.
    pub(super) fn sync(&mut self, last_write: WriteSeq) {
        while let Some((_, record)) = self.queue.pop_front_if(|(seq, _)| *seq <= last_write) {
            apply(&mut self.durable, &self.snapshots, &record);
        }
    }

    /// Applies a shard's log to its state, up to `last_position`.
    pub(super) fn apply(&mut self, shard: ShardId, last_position: Position) {
        let shard = &mut self.shards[shard.index()];
        let have = shard.state.len() as u64;
        let entries = shard.read(Position(have), last_position);
        Arc::make_mut(&mut shard.state).extend(entries.iter().map(value));
    }

    /// Makes a shard's state durable, and returns the position up to which its log may be truncated. Returns
    /// 0 while records of the shard are queued.
    pub(super) fn checkpoint(&mut self, shard: ShardId) -> Position {
        let affects_shard = |record: &Record| match record {
            Record::Seal { .. } => false,
            Record::Append { shard: record_shard, .. }
            | Record::Snapshot { shard: record_shard, .. }
            | Record::Restore { shard: record_shard, .. }
            | Record::Truncate { shard: record_shard, .. }
            | Record::Drop { shard: record_shard } => *record_shard == shard,
        };
        if self.queue.iter().any(|(_, record)| affects_shard(record)) {
            return Position(0);
        }
        let state = self.shards[shard.index()].state.clone();
        let last_position = Position(state.len() as u64);
        self.durable[shard.index()].state = state;
        last_position
    }

    /// Simulates a power loss in which only the first `persisted_count` queued records reached the disk.
    pub(super) fn crash(&mut self, persisted_count: usize) {
        for (_, record) in self.queue.drain(..).take(persisted_count) {
            apply(&mut self.durable, &self.snapshots, &record);
        }
        self.shards.clone_from(&self.durable);
    }

    /// Returns the number of unsynced records.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the shards that a node recovers at startup.
    pub(super) fn stored(&self) -> Vec<StoredShard> {
        let to_stored_shard = |(shard, disk): (usize, &DiskShard)| {
            let mut log = LogIndex::starting_after(disk.base);
            disk.log.iter().for_each(|entry| {
                log.push(entry.stamp);
            });
            let applied = Position(disk.state.len() as u64);
            let state = if disk.damaged { StoredState::Damaged } else { StoredState::Intact };
            StoredShard { shard: ShardId(shard as u32), seal: disk.seal, log, applied, state }
        };
        self.durable.iter().enumerate().map(to_stored_shard).collect()
    }

    /// Corrupts a shard's state, but leaves its log and seal intact. A log that was never truncated rebuilds
    /// the state.
    pub(super) fn damage(&mut self, shard: ShardId) {
        let disk = &mut self.durable[shard.index()];
        disk.state = ShardContents::default();
        disk.damaged = disk.base.position > Position(0);
        self.shards.clone_from(&self.durable);
    }

    /// Like [`Disk::damage`], but keeps the unsynced writes. Returns false, and changes nothing, if the log
    /// is complete or the state is being replaced.
    pub(super) fn damage_in_use(&mut self, shard: ShardId) -> bool {
        let replaces_state = |(_, record): &(WriteSeq, Record)| match record {
            Record::Snapshot { shard: other, .. }
            | Record::Restore { shard: other, .. }
            | Record::Drop { shard: other } => *other == shard,
            Record::Seal { .. } | Record::Append { .. } | Record::Truncate { .. } => false,
        };
        if self.durable[shard.index()].base.position == Position(0) || self.queue.iter().any(replaces_state) {
            return false;
        }
        for disk in [&mut self.shards[shard.index()], &mut self.durable[shard.index()]] {
            (disk.state, disk.damaged) = (ShardContents::default(), true);
        }
        true
    }

    pub(super) fn is_damaged(&self, shard: ShardId) -> bool {
        self.shards[shard.index()].damaged
    }

    /// Takes a snapshot of a shard's state.
    pub(super) fn snapshot(&self, shard: ShardId) -> DiskSnapshot {
        let shard = &self.shards[shard.index()];
        let base = shard.tail_at(Position(shard.state.len() as u64));
        DiskSnapshot { base, state: shard.state.clone() }
    }
}

fn apply(shards: &mut [DiskShard], snapshots: &[DiskSnapshot], record: &Record) {
    let find = |id: SnapshotId| snapshots.get(id.0 as usize).cloned();
    match record {
        Record::Seal { shards: sealed, .. } => {
            sealed.iter().for_each(|shard| shards[shard.index()].write(record, find));
        }
        Record::Append { shard, .. }
        | Record::Snapshot { shard, .. }
        | Record::Restore { shard, .. }
        | Record::Truncate { shard, .. }
        | Record::Drop { shard } => shards[shard.index()].write(record, find),
    }
}
