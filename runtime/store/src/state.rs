//! The storage engine for shard state: many independent sorted maps, called *groups*, in immutable table
//! files.
//!
//! It is a log-structured merge tree without a journal or memtable, because the write-ahead log and the shard
//! owners already provide both. The `lsm-tree` crate provides the tables, with their indexes, Bloom filters,
//! checksums and block cache.
//!
//! A [`Transaction`] writes one sorted *run* for each group that it changes, and all of them share a table. A
//! read consults a group's runs from the newest to the oldest, and compaction merges them. The manifest lists
//! the runs, and replacing it is the only commit point.
//!
//! In reading order:
//! - `table` and `run_writer` read and write table files, and `reserve` provides their disk space.
//! - `layout` describes the runs, `manifest` stores them, and `merge` iterates over them.
//! - `read` and `transaction` are the interface for rows, and `row_cache` speeds up repeated reads.
//! - `policy` selects runs to merge, and `compaction` merges them.
//! - `rewrite` removes unused or damaged blocks from a table, and `scrub` looks for damage.
//! - `salvage` reads a store without changing it, and `reconstruct` replaces its lost manifest.

mod compaction;
mod layout;
mod lock;
mod manifest;
mod merge;
mod policy;
mod read;
mod reconstruct;
mod reserve;
mod rewrite;
mod row_cache;
mod run_writer;
mod salvage;
mod scrub;
mod table;
mod transaction;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::data_dir::create_dir;
use crate::db::DbError;
use crate::space::DiskSpace;
use layout::{Group, Layout};
use reserve::{Purpose, Reserve};
use row_cache::RowCache;
use table::{Disposal, TableDir, TableFile};

pub use merge::Direction;
pub use read::Scan;
pub use reconstruct::{RunFormat, RunSummary};
pub use reserve::release_for_startup;
pub use salvage::{SalvagedStore, TableCondition, TableReport};
pub use scrub::Scrub;
pub use table::open_tables_max;
pub use transaction::Transaction;

/// The ID of a group.
pub type GroupId = u64;

/// Returns the size that the caller accounts for a row, given its key and the length of its value.
pub type WeighFn = fn(key: &[u8], value_bytes: usize) -> u64;

/// Options for a [`StateStore`].
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// The memory for cached blocks, cached rows and open tables, in bytes.
    pub cache_bytes: u64,
    /// The size at which a table is cut, in bytes. It also limits one step of a compaction.
    pub table_bytes: u64,
    /// The unit of [`Transaction::record_growth`].
    pub weigh: WeighFn,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        // Smaller tables would lengthen the manifest, and larger ones would need more space on a full disk.
        let weigh = |key: &[u8], value_bytes| (key.len() + value_bytes) as u64;
        StoreOptions { cache_bytes: 64 << 20, table_bytes: 32 << 20, weigh }
    }
}

/// Statistics for metrics. The counters start when the store is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// The size of all tables.
    pub disk_bytes: u64,
    /// The size of the cached blocks and rows.
    pub cache_bytes: u64,
    /// The size of the runs that are due for a merge.
    pub backlog_bytes: u64,
    /// Bytes of rows that compaction has processed.
    pub compacted_bytes: u64,
    /// Bytes of tables that were verified.
    pub scrubbed_bytes: u64,
    /// The number of damaged tables found.
    pub damaged_tables: u64,
}

/// A directory of groups. Cheap to clone. All reads and writes block on disk I/O.
#[derive(Clone, Debug)]
pub struct StateStore {
    inner: Arc<StoreInner>,
}

#[derive(Debug)]
struct StoreInner {
    options: StoreOptions,
    tables: Arc<TableDir>,
    reserve: Reserve,
    rows: RowCache,
    layout: RwLock<Arc<Layout>>,
    /// The IDs of the tables that the manifest did not list at startup.
    unlisted_tables: Mutex<Vec<u64>>,
    /// Serializes changes to the layout. Readers do not take it, so they never wait for a sync.
    commit_lock: Mutex<()>,
    /// Serializes changes to existing runs.
    compaction_lock: Mutex<()>,
    /// Whether the last compaction step failed for lack of space.
    is_compaction_blocked: AtomicBool,
    damage_found: Notify,
    backlog_bytes: AtomicU64,
    compacted_bytes: AtomicU64,
    scrubbed_bytes: AtomicU64,
    damaged_tables: AtomicU64,
    /// Dropped last.
    _lock: File,
}

impl StateStore {
    /// Opens or creates the store in `dir`. Reads only the manifest, and tables that are known to be damaged.
    /// Deletes nothing. Fails with [`DbError::Damaged`] if the manifest is lost.
    pub fn open(dir: &Path, space: &DiskSpace, options: StoreOptions) -> Result<StateStore, DbError> {
        create_dir(dir).map_err(DbError::io("create", dir))?;
        let lock = lock::acquire(dir)?;
        let table_ids = table::list(dir)?;
        let tables = Arc::new(TableDir::new(dir, options.cache_bytes, &table_ids));
        let mut layout = match manifest::read(&tables)? {
            Some(layout) => layout,
            None if table_ids.is_empty() => {
                let layout = Layout::default();
                manifest::write(dir, &manifest::encode(&layout))?;
                layout
            }
            None => return Err(DbError::damaged(dir, manifest::LOST)),
        };
        rewrite::recover_restored_tables(&mut layout)?;
        let used_tables = layout.tables();
        tables.skip_ids(used_tables.keys().copied());
        let unlisted_tables = table_ids.into_iter().filter(|id| !used_tables.contains_key(id)).collect();
        let reserve = Reserve::open(dir, space)?;
        let inner = StoreInner {
            options,
            tables,
            reserve,
            rows: RowCache::new(options.cache_bytes),
            layout: RwLock::new(Arc::new(layout)),
            unlisted_tables: Mutex::new(unlisted_tables),
            commit_lock: Mutex::default(),
            compaction_lock: Mutex::default(),
            is_compaction_blocked: AtomicBool::default(),
            damage_found: Notify::new(),
            backlog_bytes: AtomicU64::default(),
            compacted_bytes: AtomicU64::default(),
            scrubbed_bytes: AtomicU64::default(),
            damaged_tables: AtomicU64::default(),
            _lock: lock,
        };
        Ok(StateStore { inner: Arc::new(inner) })
    }

    /// Returns the groups that have rows or are damaged, in order.
    pub fn groups(&self) -> Vec<GroupId> {
        self.inner.layout().groups.keys().copied().collect()
    }

    /// Returns the groups that have lost rows. Reads of them fail until they are cleared or the loss is
    /// accepted.
    pub fn damaged_groups(&self) -> Vec<GroupId> {
        self.inner.layout().groups.iter().filter(|(_, group)| group.is_damaged).map(|(id, _)| *id).collect()
    }

    /// Completes when a group has become damaged since the last call. It supports one waiter.
    pub async fn damage_found(&self) {
        self.inner.damage_found.notified().await;
    }

    /// Deletes the `.damaged` files, which remain after a loss is accepted, and the tables that the manifest
    /// did not list at startup. Those are normally left by a crash, but hold the newest rows if the manifest
    /// was replaced by an older one. The caller must therefore know that no rows are missing.
    pub fn remove_leftover_files(&self) -> Result<(), DbError> {
        let mut unlisted_tables = self.inner.unlisted_tables.lock();
        // A missing table also indicates an older manifest, and no read may have noticed it yet.
        let is_complete = || self.inner.layout().tables().values().all(|usage| usage.table.path().exists());
        if !unlisted_tables.is_empty() && is_complete() {
            self.inner.tables.remove_unused(unlisted_tables.drain(..))?;
        }
        self.inner.tables.remove_damaged()
    }

    pub fn stats(&self) -> StoreStats {
        let inner = &self.inner;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        StoreStats {
            disk_bytes: inner.layout().tables().values().map(|usage| usage.table.info.file_bytes).sum(),
            cache_bytes: inner.tables.cached_bytes() + inner.rows.bytes(),
            backlog_bytes: load(&inner.backlog_bytes),
            compacted_bytes: load(&inner.compacted_bytes),
            scrubbed_bytes: load(&inner.scrubbed_bytes),
            damaged_tables: load(&inner.damaged_tables),
        }
    }
}

impl StoreInner {
    fn dir(&self) -> &Path {
        self.tables.path()
    }

    fn layout(&self) -> Arc<Layout> {
        Arc::clone(&self.layout.read())
    }

    fn group(&self, id: GroupId) -> Option<Arc<Group>> {
        self.layout.read().groups.get(&id).cloned()
    }

    /// Durably changes the layout, and then publishes it to readers. A table is deleted once no run and no
    /// reader uses it. After [`DbError::NoSpace`], nothing has changed.
    fn commit(&self, change: impl FnOnce(&mut Layout)) -> Result<(), DbError> {
        let _lock = self.commit_lock.lock();
        let old = self.layout();
        let mut new = Layout::clone(&old);
        change(&mut new);
        new.groups.retain(|_, group| group.is_damaged || !group.runs.is_empty());
        if cfg!(debug_assertions) {
            new.assert_invariants();
        }
        let (old_tables, new_tables) = (old.tables(), new.tables());
        let encoded = manifest::encode(&new);
        self.reserve.claim(Purpose::Cleanup, manifest::disk_bytes(&encoded))?;
        let result = manifest::write(self.dir(), &encoded);
        // After any other error, either manifest may be on the disk.
        if !result.as_ref().is_err_and(DbError::is_no_space) {
            new_tables.values().for_each(|usage| usage.table.set_disposal(Disposal::Keep));
        }
        result?;
        let unused = old_tables.iter().filter(|(id, _)| !new_tables.contains_key(id));
        unused.for_each(|(_, usage)| usage.table.set_disposal(Disposal::Delete));
        let new = Arc::new(new);
        *self.layout.write() = Arc::clone(&new);
        self.rows.remove_replaced(old.caches(), new.caches());
        Ok(())
    }

    /// Runs a read. If it meets a damaged table, removes the damage from that table and reads again.
    fn with_repair<T>(
        self: &Arc<Self>,
        mut read: impl FnMut() -> Result<T, ReadError>,
    ) -> Result<T, DbError> {
        for _ in 0..REPAIRS_MAX {
            match read() {
                Ok(output) => return Ok(output),
                Err(ReadError::Failed(error)) => return Err(error),
                Err(ReadError::DamagedTable(table)) => {
                    let _lock = self.compaction_lock.lock();
                    self.repair(&table)?;
                }
            }
        }
        let source = std::io::Error::other("newly written tables fail verification");
        Err(DbError::Io { step: "read", dir: self.dir().to_owned(), source })
    }
}

/// The number of tables that one read may repair. It exceeds the number of runs in a group.
const REPAIRS_MAX: usize = 256;

/// An error from reading tables.
#[derive(Debug)]
enum ReadError {
    /// The table failed verification. Rows may or may not be lost.
    DamagedTable(Arc<TableFile>),
    Failed(DbError),
}

impl From<DbError> for ReadError {
    fn from(error: DbError) -> ReadError {
        ReadError::Failed(error)
    }
}
