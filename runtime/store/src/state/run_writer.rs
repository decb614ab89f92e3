//! Writes entries to new tables.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use lsm_tree::table::Writer;

use super::layout::{Size, Slice, unix_seconds};
use super::reserve::Purpose;
use super::table::{Disposal, Entry, TableFile, TableInfo, tail_crc};
use super::{GroupId, StoreInner};
use crate::db::DbError;
use crate::descriptors::open_with_retry;

/// The size of a data block, in bytes. It is the unit of reading, and of loss after damage.
const BLOCK_BYTES: u32 = 4 << 10;
/// Disk space is claimed in steps of this many bytes.
const CLAIM_BYTES: u64 = 1 << 20;
/// The bytes between two syncs of a table. Syncing a whole table at once would delay the write-ahead log.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// Writes the runs of one or more groups. The tables are deleted unless a commit uses them.
pub(super) struct RunWriter {
    store: Arc<StoreInner>,
    purpose: Purpose,
    /// The newest entry. It is held back until it is known whether it ends its group.
    pending: Option<Entry>,
    table: Option<PartialTable>,
    slices: BTreeMap<GroupId, Vec<Slice>>,
}

struct PartialTable {
    writer: Writer,
    /// A second handle to the writer's file.
    file: File,
    /// Deletes the file if the table is not finished.
    guard: TableFile,
    /// The first key and the size of each group's entries.
    groups: Vec<(GroupId, Bytes, Size)>,
    bytes: u64,
    claimed_bytes: u64,
    synced_bytes: u64,
}

impl RunWriter {
    pub(super) fn new(store: &Arc<StoreInner>, purpose: Purpose) -> RunWriter {
        RunWriter { store: Arc::clone(store), purpose, pending: None, table: None, slices: BTreeMap::new() }
    }

    /// Adds an entry. Fails unless its key is greater than all earlier keys. After an error, the writer must
    /// be dropped.
    pub(super) fn push(&mut self, entry: Entry) -> Result<(), DbError> {
        if self.pending.as_ref().is_some_and(|previous| previous.key >= entry.key) {
            return Err(DbError::Unsorted);
        }
        let group = entry.group();
        let Some(previous) = self.pending.replace(entry) else { return Ok(()) };
        let ends_group = previous.group() != group;
        self.write(previous, ends_group)
    }

    /// Makes the tables durable, and returns the slices of each group.
    pub(super) fn finish(mut self) -> Result<BTreeMap<GroupId, Vec<Slice>>, DbError> {
        if let Some(last) = self.pending.take() {
            self.write(last, false)?;
        }
        self.finish_table()?;
        Ok(self.slices)
    }

    fn write(&mut self, entry: Entry, ends_group: bool) -> Result<(), DbError> {
        if self.table.is_none() {
            self.store.reserve.claim(self.purpose, CLAIM_BYTES)?;
            self.table = Some(self.create_table().map_err(|error| write_error(&self.store, error))?);
        }
        let (store, table) = (&self.store, self.table.as_mut().expect("a table is open"));
        let (group, size) = (entry.group(), Size::of(&entry, store.options.weigh));
        match table.groups.last_mut().filter(|(last, ..)| *last == group) {
            Some((_, _, total)) => *total += size,
            None => table.groups.push((group, Bytes::copy_from_slice(&entry.key), size)),
        }
        table.bytes += size.bytes;
        if table.bytes > table.claimed_bytes {
            store.reserve.claim(self.purpose, size.bytes + CLAIM_BYTES)?;
            table.claimed_bytes = table.bytes + CLAIM_BYTES;
        }
        if table.bytes - table.synced_bytes > UNSYNCED_BYTES_MAX {
            table.file.sync_data().map_err(|error| write_error(store, error.into()))?;
            table.synced_bytes = table.bytes;
        }
        let is_full = table.bytes >= store.options.table_bytes;
        if ends_group {
            // Groups share no block, so that a damaged block affects one group.
            self.set_block_bytes(0);
        }
        let result = self.table.as_mut().map_or(Ok(()), |table| table.writer.write(entry.into()));
        if ends_group {
            self.set_block_bytes(BLOCK_BYTES);
        }
        result.map_err(|error| write_error(&self.store, error))?;
        if is_full { self.finish_table() } else { Ok(()) }
    }

    fn set_block_bytes(&mut self, bytes: u32) {
        if let Some(table) = self.table.take() {
            self.table = Some(PartialTable { writer: table.writer.use_data_block_size(bytes), ..table });
        }
    }

    fn create_table(&self) -> lsm_tree::Result<PartialTable> {
        let tables = &self.store.tables;
        let id = tables.allocate_id();
        let writer = open_with_retry(|| Writer::new(tables.table_path(id), id, 0).map_err(into_io_error))?;
        let guard = TableFile::new(tables, TableInfo { id, ..TableInfo::default() }, Disposal::Delete);
        // Partitions keep the memory of an open table small.
        let writer = writer.use_data_block_size(BLOCK_BYTES).use_partitioned_index().use_partitioned_filter();
        let file = open_with_retry(|| File::open(guard.path()))?;
        let groups = Vec::new();
        Ok(PartialTable {
            writer,
            file,
            guard,
            groups,
            bytes: 0,
            claimed_bytes: CLAIM_BYTES,
            synced_bytes: 0,
        })
    }

    fn finish_table(&mut self) -> Result<(), DbError> {
        let Some(PartialTable { writer, file, guard, groups, bytes, .. }) = self.table.take() else {
            return Ok(());
        };
        // The index and the filter take a few percent.
        self.store.reserve.claim(self.purpose, bytes / 16)?;
        let finish = || -> lsm_tree::Result<TableInfo> {
            let (id, checksum) = writer.finish()?.expect("the table has an entry");
            let file_bytes = file.metadata()?.len();
            Ok(TableInfo {
                id,
                file_bytes,
                entry_bytes: bytes,
                checksum: checksum.into_u128(),
                tail_crc: tail_crc(&file, file_bytes)?,
                created_at: unix_seconds(SystemTime::now()),
            })
        };
        let mut table = guard;
        table.set_info(finish().map_err(|error| write_error(&self.store, error))?);
        let table = Arc::new(table);
        for (group, start, size) in groups {
            self.slices.entry(group).or_default().push(Slice {
                table: Arc::clone(&table),
                start,
                size,
                is_incomplete: false,
            });
        }
        Ok(())
    }
}

fn into_io_error(error: lsm_tree::Error) -> io::Error {
    match error {
        lsm_tree::Error::Io(error) => error,
        error => io::Error::other(error),
    }
}

fn write_error(store: &StoreInner, error: lsm_tree::Error) -> DbError {
    let (dir, source) = (store.dir(), into_io_error(error));
    DbError::Io { step: "write a table in", dir: dir.to_owned(), source }.into_copy_error(dir)
}
