//! sled, with one tree for all shards.

use std::path::Path;

use anyhow::Result;

use super::{CACHE_BYTES, Engine, count_rows, shard_key};
use crate::rows::Row;

pub struct Sled(sled::Db);

impl Sled {
    pub fn open(directory: &Path) -> Result<Sled> {
        Ok(Sled(sled::Config::new().path(directory).cache_capacity(CACHE_BYTES as u64).open()?))
    }

    fn apply(&self, batch: sled::Batch) -> Result<()> {
        self.0.apply_batch(batch)?;
        self.0.flush()?;
        Ok(())
    }
}

impl Engine for Sled {
    fn flush(&mut self, rows: &[Row]) -> Result<()> {
        let mut batch = sled::Batch::default();
        rows.iter().for_each(|row| batch.insert(shard_key(row.shard, &row.key), &row.value[..]));
        self.apply(batch)
    }

    fn get(&self, shard: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(shard_key(shard, key))?.map(|value| value.to_vec()))
    }

    fn scan(&self, shard: u16, prefix: &[u8]) -> Result<usize> {
        count_rows(self.0.scan_prefix(shard_key(shard, prefix)))
    }

    fn delete_shard(&mut self, shard: u16) -> Result<()> {
        let mut batch = sled::Batch::default();
        for key in self.0.scan_prefix(shard_key(shard, &[])).keys() {
            batch.remove(key?);
        }
        self.apply(batch)
    }

    /// sled has no manual compaction.
    fn compact(&mut self) -> Result<()> {
        Ok(())
    }
}
