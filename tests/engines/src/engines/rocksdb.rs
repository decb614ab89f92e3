//! RocksDB, with one column family for all shards, leveled compaction and no write-ahead log.

use std::path::Path;

use anyhow::Result;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, IngestExternalFileOptions, IteratorMode, Options,
    PrefixRange, ReadOptions, SstFileWriter, WriteBatch, WriteOptions,
};

use super::{CACHE_BYTES, Engine, count_rows, shard_key};
use crate::rows::Row;

pub struct RocksDb {
    database: DB,
    options: Options,
}

impl RocksDb {
    pub fn open(directory: &Path) -> Result<RocksDb> {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
        tables.set_bloom_filter(10.0, false);
        // Indexes and filters count against the cache, so that memory does not grow with the data.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_index_type(rocksdb::BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_compression_type(DBCompressionType::None);
        options.set_block_based_table_factory(&tables);
        Ok(RocksDb { database: DB::open(&options, directory)?, options })
    }

    fn apply(&self, batch: WriteBatch) -> Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.database.write_opt(batch, &options)?;
        Ok(self.database.flush()?)
    }
}

impl Engine for RocksDb {
    fn flush(&mut self, rows: &[Row]) -> Result<()> {
        let mut batch = WriteBatch::default();
        rows.iter().for_each(|row| batch.put(shard_key(row.shard, &row.key), &row.value));
        self.apply(batch)
    }

    fn get(&self, shard: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.database.get(shard_key(shard, key))?)
    }

    fn scan(&self, shard: u16, prefix: &[u8]) -> Result<usize> {
        let mut options = ReadOptions::default();
        options.set_iterate_range(PrefixRange(shard_key(shard, prefix)));
        count_rows(self.database.iterator_opt(IteratorMode::Start, options))
    }

    fn delete_shard(&mut self, shard: u16) -> Result<()> {
        let (start, end) = (shard_key(shard, &[]), shard_key(shard + 1, &[]));
        self.database.delete_file_in_range(&start, &end)?;
        let mut batch = WriteBatch::default();
        batch.delete_range(start, end);
        self.apply(batch)
    }

    fn receive_snapshot(&mut self, shard: u16, rows: &mut dyn Iterator<Item = Row>) -> Result<()> {
        let path = self.database.path().join("snapshot.incoming");
        let mut writer = SstFileWriter::create(&self.options);
        writer.open(&path)?;
        for row in rows {
            writer.put(shard_key(shard, &row.key), row.value)?;
        }
        writer.finish()?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        Ok(self.database.ingest_external_file_opts(&options, vec![path])?)
    }

    /// A failed compaction is not reported here. It makes later writes fail.
    fn compact(&mut self) -> Result<()> {
        self.database.compact_range(None::<&[u8]>, None::<&[u8]>);
        Ok(())
    }
}
