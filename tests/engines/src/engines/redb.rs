//! redb, with one table per shard.

use std::path::Path;

use anyhow::Result;
use redb::{CompactionMode, Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};

use super::{CACHE_BYTES, Engine};
use crate::rows::Row;

pub struct Redb(Database);

fn table(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}

impl Redb {
    pub fn open(directory: &Path) -> Result<Redb> {
        Ok(Redb(Database::builder().set_cache_size(CACHE_BYTES).create(directory.join("state.redb"))?))
    }

    fn begin_write(&self) -> Result<redb::WriteTransaction> {
        let mut transaction = self.0.begin_write()?;
        // Without this, opening after a crash reads the whole file.
        transaction.set_quick_repair(true);
        Ok(transaction)
    }
}

impl Engine for Redb {
    fn flush(&mut self, rows: &[Row]) -> Result<()> {
        let transaction = self.begin_write()?;
        for rows in rows.chunk_by(|a, b| a.shard == b.shard) {
            let mut table = transaction.open_table(table(&rows[0].shard.to_string()))?;
            for row in rows {
                table.insert(&row.key[..], &row.value[..])?;
            }
        }
        Ok(transaction.commit()?)
    }

    fn get(&self, shard: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let table = self.0.begin_read()?.open_table(table(&shard.to_string()))?;
        Ok(table.get(key)?.map(|value| value.value().to_vec()))
    }

    fn scan(&self, shard: u16, prefix: &[u8]) -> Result<usize> {
        let table = match self.0.begin_read()?.open_table(table(&shard.to_string())) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(0),
            table => table?,
        };
        let mut count = 0;
        for row in table.range(prefix..)? {
            if !row?.0.value().starts_with(prefix) {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    fn delete_shard(&mut self, shard: u16) -> Result<()> {
        let transaction = self.begin_write()?;
        transaction.delete_table(table(&shard.to_string()))?;
        Ok(transaction.commit()?)
    }

    /// Blocks all reads and writes while it runs.
    fn compact(&mut self) -> Result<()> {
        self.0.compact(CompactionMode::Balanced)?;
        Ok(())
    }
}
