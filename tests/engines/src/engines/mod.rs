//! The interface that shard state needs, and its implementation for each engine.
//!
//! All engines get the same cache size and no compression. None keeps a journal if it can avoid one, because
//! a node has its own write-ahead log.

mod fjall;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod shardloom;
mod sled;

use std::path::Path;

use anyhow::{Result, bail};

use crate::rows::Row;

pub const NAMES: &[&str] = &[
    "shardloom",
    "sled",
    "fjall",
    "redb",
    #[cfg(feature = "rocksdb")]
    "rocksdb",
];

/// Much smaller than the data, as on a large node.
const CACHE_BYTES: usize = 32 << 20;
/// The rows per batch of a snapshot, for engines without bulk loading.
const SNAPSHOT_BATCH_ROWS: usize = 20_000;

/// A storage engine. All changes are durable when the method returns.
pub trait Engine {
    /// Writes one flush round. The rows are sorted by shard and key.
    fn flush(&mut self, rows: &[Row]) -> Result<()>;

    /// Writes a flush round in which every row replaces one of the same size.
    fn overwrite(&mut self, rows: &[Row]) -> Result<()> {
        self.flush(rows)
    }

    fn get(&self, shard: u16, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// Reads the rows whose keys start with `prefix`, and returns their number.
    fn scan(&self, shard: u16, prefix: &[u8]) -> Result<usize>;

    fn delete_shard(&mut self, shard: u16) -> Result<()>;

    /// Writes the sorted rows of a shard that is empty.
    fn receive_snapshot(&mut self, _shard: u16, rows: &mut dyn Iterator<Item = Row>) -> Result<()> {
        loop {
            let batch: Vec<Row> = rows.take(SNAPSHOT_BATCH_ROWS).collect();
            if batch.is_empty() {
                return Ok(());
            }
            self.flush(&batch)?;
        }
    }

    /// Runs the routine maintenance of an engine that has no threads of its own.
    fn run_background_work(&mut self) -> Result<()> {
        Ok(())
    }

    /// Reclaims as much space as the engine can on request.
    fn compact(&mut self) -> Result<()>;
}

pub fn open(name: &str, directory: &Path) -> Result<Box<dyn Engine>> {
    Ok(match name {
        "shardloom" => Box::new(shardloom::Shardloom::open(directory)?),
        "sled" => Box::new(sled::Sled::open(directory)?),
        "fjall" => Box::new(fjall::Fjall::open(directory)?),
        "redb" => Box::new(redb::Redb::open(directory)?),
        #[cfg(feature = "rocksdb")]
        "rocksdb" => Box::new(rocksdb::RocksDb::open(directory)?),
        _ => bail!("unknown engine {name}"),
    })
}

/// Returns the key of a row in an engine that stores all shards in one key space.
fn shard_key(shard: u16, key: &[u8]) -> Vec<u8> {
    [&shard.to_be_bytes(), key].concat()
}

/// Counts the rows of a scan, and fails at the first error.
fn count_rows<T, E: Into<anyhow::Error>>(mut rows: impl Iterator<Item = Result<T, E>>) -> Result<usize> {
    rows.try_fold(0, |count, row| row.map(|_| count + 1).map_err(Into::into))
}
