//! A node's disk, reduced to one shard.

use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};
use shardloom_sharding::protocol::log::LogIndex;
use shardloom_sharding::protocol::messages::{Entry, EntryBody};
use shardloom_sharding::protocol::record::{Record, SnapshotId, StoredShard, StoredState, WriteSeq};

/// The only shard.
pub(super) const SHARD: ShardId = ShardId(0);

/// A compact log entry: a stamp and a value. The value 0 is a barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CompactEntry {
    pub(super) stamp: u8,
    pub(super) value: u8,
}

impl CompactEntry {
    pub(super) fn from_entry(entry: &Entry) -> CompactEntry {
        let value = match &entry.body {
            EntryBody::Barrier => 0,
            EntryBody::Batch(bytes) => bytes[0],
        };
        CompactEntry { stamp: entry.stamp.0 as u8, value }
    }

    pub(super) fn to_entry(self) -> Entry {
        let body = match self.value {
            0 => EntryBody::Barrier,
            value => EntryBody::Batch([value].as_slice().into()),
        };
        Entry { stamp: Epoch(u64::from(self.stamp)), body }
    }
}

/// The contents of a disk: the state up to the base, followed by the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct DiskContents {
    pub(super) seal: Epoch,
    pub(super) base: Tail,
    /// All entries from the first position: the state up to the base, and the log after it. A log that was
    /// truncated to before its base, which no rule allows, shows up as missing entries.
    pub(super) cells: Vec<CompactEntry>,
}

/// A write that has not been synced yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum QueuedWrite {
    Seal(Epoch),
    Append(Position, Vec<CompactEntry>),
    Install(Tail, Vec<CompactEntry>),
    Restore(Tail, Vec<CompactEntry>),
    Truncate(Tail),
    Drop,
}

impl DiskContents {
    fn apply(&mut self, queued_write: &QueuedWrite) {
        match queued_write {
            QueuedWrite::Seal(epoch) => self.seal = *epoch,
            QueuedWrite::Append(previous, entries) => {
                self.cells.truncate(previous.0 as usize);
                self.cells.extend(entries);
            }
            QueuedWrite::Install(base, entries) => {
                self.base = *base;
                self.cells.clone_from(entries);
            }
            QueuedWrite::Restore(base, entries) => {
                let log = self.cells.split_off(entries.len().min(self.cells.len()));
                self.base = *base;
                self.cells = entries.iter().copied().chain(log).collect();
            }
            QueuedWrite::Truncate(base) => self.base = *base,
            QueuedWrite::Drop => {
                self.base = Tail::default();
                self.cells.clear();
            }
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ModelDisk {
    /// The contents including unsynced writes.
    pub(super) including_unsynced: DiskContents,
    pub(super) durable: DiskContents,
    pub(super) queue: Vec<QueuedWrite>,
    pub(super) seq: u64,
}

impl ModelDisk {
    /// Returns the sequence number of the next write.
    pub(super) fn next_seq(&self) -> WriteSeq {
        WriteSeq(self.seq + 1)
    }

    pub(super) fn write(&mut self, record: &Record, snapshot: impl Fn(SnapshotId) -> Vec<CompactEntry>) {
        let queued_write = match record {
            Record::Seal { epoch, .. } => QueuedWrite::Seal(*epoch),
            Record::Append { previous, entries, .. } => {
                QueuedWrite::Append(previous.position, entries.iter().map(CompactEntry::from_entry).collect())
            }
            Record::Snapshot { base, snapshot: id, .. } => QueuedWrite::Install(*base, snapshot(*id)),
            Record::Restore { base, snapshot: id, .. } => QueuedWrite::Restore(*base, snapshot(*id)),
            Record::Truncate { base, .. } => QueuedWrite::Truncate(*base),
            Record::Drop { .. } => QueuedWrite::Drop,
        };
        self.including_unsynced.apply(&queued_write);
        self.queue.push(queued_write);
    }

    /// Makes all writes durable and returns the sequence number of the newest.
    pub(super) fn sync(&mut self) -> WriteSeq {
        for write in std::mem::take(&mut self.queue) {
            self.durable.apply(&write);
        }
        WriteSeq(std::mem::take(&mut self.seq))
    }

    /// Simulates a power loss in which only the first `persisted_count` queued writes reach the disk.
    pub(super) fn crash(&mut self, persisted_count: usize) {
        for write in self.queue.drain(..).take(persisted_count) {
            self.durable.apply(&write);
        }
        self.seq = 0;
        self.including_unsynced.clone_from(&self.durable);
    }

    /// Returns the shard as a node would load it at startup.
    pub(super) fn stored(&self) -> StoredShard {
        let DiskContents { seal, base, cells } = &self.durable;
        let mut log = LogIndex::starting_after(*base);
        for entry in cells.iter().skip(base.position.0 as usize) {
            log.push(Epoch(u64::from(entry.stamp)));
        }
        StoredShard { shard: SHARD, seal: *seal, log, applied: base.position, state: StoredState::Intact }
    }
}
