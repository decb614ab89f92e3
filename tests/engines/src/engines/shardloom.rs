//! Shardloom's state store, with one group per shard.
//!
//! A node compacts on a background thread. Here, compaction runs to completion after each flush.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use shardloom_store::space::{DiskSpace, SpaceWatermarks};
use shardloom_store::state::{Scan, StateStore, StoreOptions, Transaction};

use super::{CACHE_BYTES, Engine};
use crate::rows::Row;

/// Small enough for the disk of the full-disk test.
const WATERMARKS: SpaceWatermarks = SpaceWatermarks { low_bytes: 64 << 20, high_bytes: 96 << 20 };
/// The store merges a group more eagerly when it has been idle for this long.
const IDLE_TIME: Duration = Duration::from_secs(60);

pub struct Shardloom(StateStore);

impl Shardloom {
    pub fn open(directory: &Path) -> Result<Shardloom> {
        let options = StoreOptions { cache_bytes: CACHE_BYTES as u64, ..StoreOptions::default() };
        Ok(Shardloom(StateStore::open(directory, &DiskSpace::open(directory, WATERMARKS)?, options)?))
    }

    fn commit_round(&self, mut transaction: Transaction, rows: &[Row]) -> Result<()> {
        for row in rows {
            transaction.write(row.shard.into(), &row.key, Some(row.value.clone().into()))?;
        }
        transaction.commit()?;
        self.compact_as_of(SystemTime::now())
    }

    fn compact_as_of(&self, time: SystemTime) -> Result<()> {
        while self.0.compact(time)? {}
        Ok(())
    }
}

impl Engine for Shardloom {
    fn flush(&mut self, rows: &[Row]) -> Result<()> {
        self.commit_round(self.0.begin(), rows)
    }

    /// Reports that the shards do not grow, which a node knows from its size accounting.
    fn overwrite(&mut self, rows: &[Row]) -> Result<()> {
        let mut transaction = self.0.begin();
        rows.iter().for_each(|row| transaction.record_growth(row.shard.into(), 0));
        self.commit_round(transaction, rows)
    }

    fn get(&self, shard: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(shard.into(), key)?.map(|value| value.to_vec()))
    }

    fn scan(&self, shard: u16, prefix: &[u8]) -> Result<usize> {
        // The bound is above all keys with the prefix, because keys have 16 bytes.
        let end = [prefix, &[0xff; 17]].concat();
        Ok(self.0.scan(shard.into(), Scan { start: prefix, end: Some(&end), ..Scan::ALL })?.len())
    }

    fn delete_shard(&mut self, shard: u16) -> Result<()> {
        let mut transaction = self.0.begin();
        transaction.clear(shard.into());
        Ok(transaction.commit()?)
    }

    fn receive_snapshot(&mut self, shard: u16, rows: &mut dyn Iterator<Item = Row>) -> Result<()> {
        let mut transaction = self.0.begin_import();
        for row in rows {
            transaction.write(shard.into(), &row.key, Some(row.value.into()))?;
        }
        Ok(transaction.commit()?)
    }

    fn run_background_work(&mut self) -> Result<()> {
        self.compact_as_of(SystemTime::now() + IDLE_TIME)
    }

    /// The store has no manual compaction.
    fn compact(&mut self) -> Result<()> {
        self.run_background_work()
    }
}
