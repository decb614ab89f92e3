//! The newest seal of every shard, in registers of the write-ahead log.
//!
//! ```text
//! block of seals, register SEALS + shard / 64:
//!  0     1         2
//! +-----+---------+-------------------------------+
//! | 'B' | version | 64 x epoch: u64, 0: no seal   |
//! +-----+---------+-------------------------------+
//! ```
//!
//! Integers are little-endian. Seals are stored in blocks because one proposal may seal every shard of the
//! cluster at once. A block ends with the last shard that the cluster had when it was written.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use bytes::{BufMut, BytesMut};
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::map::SHARD_COUNT_MAX;
use shardloom_sharding::shard_table::ShardTable;
use shardloom_store::{Record, Wal};

use crate::shards::log_entries::{ShardLogError, VERSION};
use crate::slots;

const MAGIC: u8 = b'B';
const HEADER_BYTES: usize = 2;
const BLOCK_SHARDS: usize = 64;

/// The newest seal of every shard, whether durable or still being written.
#[derive(Debug)]
pub(crate) struct Seals {
    rows: ShardTable<AtomicU64>,
    /// The number of shards in the control state at startup, or of those that have a place in a block.
    shard_count: AtomicU32,
}

impl Seals {
    /// Reads the seals from their registers. They may cover more than `shard_count` shards, because the
    /// control state can be older than they are.
    pub(crate) fn read(wal: &Wal, shard_count: u32) -> Result<Seals, ShardLogError> {
        let seals = Seals { rows: ShardTable::default(), shard_count: AtomicU32::new(shard_count) };
        let blocks = u64::from(SHARD_COUNT_MAX) / BLOCK_SHARDS as u64;
        for (slot, bytes) in wal.registers(slots::SEALS..slots::SEALS + blocks) {
            let first = (slot - slots::SEALS) as u32 * BLOCK_SHARDS as u32;
            let unreadable = || ShardLogError::Unreadable { what: "the seal block", shard: ShardId(first) };
            let (epochs, rest) =
                bytes.strip_prefix(&[MAGIC, VERSION]).ok_or_else(unreadable)?.as_chunks::<8>();
            if !rest.is_empty() || !(1..=BLOCK_SHARDS).contains(&epochs.len()) {
                return Err(unreadable());
            }
            for (shard, epoch) in (first..).zip(epochs) {
                seals.set(ShardId(shard), Epoch(u64::from_le_bytes(*epoch)));
            }
        }
        Ok(seals)
    }

    fn set(&self, shard: ShardId, epoch: Epoch) {
        if let Some(row) = self.rows.get(shard) {
            row.store(epoch.0, Ordering::SeqCst);
            self.shard_count.fetch_max(shard.0 + 1, Ordering::SeqCst);
        }
    }

    /// Returns all shard IDs in order.
    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shard_count.load(Ordering::SeqCst)).map(ShardId)
    }

    /// Returns the newest seal of a shard, or epoch 0 if it has none.
    pub(crate) fn get(&self, shard: ShardId) -> Epoch {
        self.rows.get(shard).map_or(Epoch(0), |row| Epoch(row.load(Ordering::SeqCst)))
    }

    /// Seals `shards`, and appends the records to write to `out`.
    pub(crate) fn seal(&self, epoch: Epoch, shards: &[ShardId], out: &mut Vec<Record>) {
        let mut blocks = BTreeSet::new();
        for shard in shards {
            self.set(*shard, epoch);
            blocks.insert(shard.index() / BLOCK_SHARDS);
        }
        for block in blocks {
            let start = block * BLOCK_SHARDS;
            let shards = self.shards().skip(start).take(BLOCK_SHARDS);
            let mut value = BytesMut::with_capacity(HEADER_BYTES + 8 * BLOCK_SHARDS);
            value.put_slice(&[MAGIC, VERSION]);
            shards.for_each(|shard| value.put_u64_le(self.get(shard).0));
            out.push(Record::Set { slot: slots::SEALS + block as u64, value: value.freeze() });
        }
    }
}
