//! fjall, with one keyspace for all shards. Writes use ingestion, which bypasses the journal.
//!
//! A keyspace per shard would make deletes cheap, but every round would then write and sync 256 tables.

use std::borrow::Borrow;
use std::path::Path;

use anyhow::Result;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};

use super::{CACHE_BYTES, Engine, count_rows, shard_key};
use crate::rows::Row;

pub struct Fjall {
    keyspace: Keyspace,
    _database: Database,
}

impl Fjall {
    pub fn open(directory: &Path) -> Result<Fjall> {
        let database = Database::builder(directory).cache_size(CACHE_BYTES as u64).open()?;
        Ok(Fjall {
            keyspace: database.keyspace("state", KeyspaceCreateOptions::default)?,
            _database: database,
        })
    }

    fn ingest(&self, rows: impl Iterator<Item = impl Borrow<Row>>) -> Result<()> {
        let mut ingestion = self.keyspace.start_ingestion()?;
        for row in rows {
            let row = row.borrow();
            ingestion.write(shard_key(row.shard, &row.key), &row.value[..])?;
        }
        Ok(ingestion.finish()?)
    }
}

impl Engine for Fjall {
    fn flush(&mut self, rows: &[Row]) -> Result<()> {
        self.ingest(rows.iter())
    }

    fn get(&self, shard: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.keyspace.get(shard_key(shard, key))?.map(|value| value.to_vec()))
    }

    fn scan(&self, shard: u16, prefix: &[u8]) -> Result<usize> {
        count_rows(self.keyspace.prefix(shard_key(shard, prefix)).map(|guard| guard.into_inner()))
    }

    /// Writes a tombstone per row, because fjall has no range deletion.
    fn delete_shard(&mut self, shard: u16) -> Result<()> {
        let mut ingestion = self.keyspace.start_ingestion()?;
        for guard in self.keyspace.prefix(shard_key(shard, &[])) {
            ingestion.write_tombstone(guard.key()?)?;
        }
        Ok(ingestion.finish()?)
    }

    fn receive_snapshot(&mut self, _shard: u16, rows: &mut dyn Iterator<Item = Row>) -> Result<()> {
        self.ingest(rows)
    }

    fn compact(&mut self) -> Result<()> {
        Ok(self.keyspace.major_compact()?)
    }
}
