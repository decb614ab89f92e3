//! Caches the results of reads: rows, absent keys, and ranges that hold only deleted rows.
//!
//! A transaction removes its keys from the cache while it writes them, and no read adds to the group's cache
//! until the transaction has ended. The cache therefore never holds a stale result.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quick_cache::{Equivalent, Weighter};

/// The largest cached value, in bytes. Larger ones fill their own blocks, which the block cache holds.
const VALUE_BYTES_MAX: usize = 4 << 10;
/// The memory of a cached row beyond its key and value, in bytes.
const ROW_OVERHEAD_BYTES: usize = 160;
/// The number of empty ranges cached per group. Each queue in the group needs one.
const GAPS_MAX: usize = 16;

/// The cached rows of all groups. A row's key is the ID of its group's cache, and its key in the group.
#[derive(Debug)]
pub(super) struct RowCache(Cache<(u64, Bytes), Option<Bytes>, RowWeighter>);

#[derive(Clone, Debug)]
struct RowWeighter;

impl Weighter<(u64, Bytes), Option<Bytes>> for RowWeighter {
    fn weight(&self, key: &(u64, Bytes), value: &Option<Bytes>) -> u64 {
        (ROW_OVERHEAD_BYTES + key.1.len() + value.as_ref().map_or(0, Bytes::len)) as u64
    }
}

/// A borrowed cache key. It hashes like the owned one.
#[derive(Hash)]
struct RowKey<'a>(u64, &'a [u8]);

impl Equivalent<(u64, Bytes)> for RowKey<'_> {
    fn equivalent(&self, key: &(u64, Bytes)) -> bool {
        self.0 == key.0 && self.1 == key.1
    }
}

/// One group's part of the cache. Replacing it invalidates all of the group's rows.
#[derive(Debug)]
pub(super) struct GroupCache {
    id: u64,
    state: Mutex<CacheState>,
}

#[derive(Debug)]
struct CacheState {
    /// The version of the group whose reads may be cached. `None` during a transaction.
    version: Option<u64>,
    /// Ranges of full keys without rows, the newest last. They save a scan from skipping the same tombstones
    /// again.
    gaps: Vec<Range<Bytes>>,
}

impl Default for GroupCache {
    fn default() -> GroupCache {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let state = Mutex::new(CacheState { version: Some(0), gaps: Vec::new() });
        GroupCache { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), state }
    }
}

impl GroupCache {
    /// Stops caching reads until [`GroupCache::resume`].
    pub(super) fn suspend(&self) {
        self.state.lock().version = None;
    }

    pub(super) fn resume(&self, version: u64) {
        self.state.lock().version = Some(version);
    }

    /// Records that a read of `version` found no row in a range.
    pub(super) fn add_gap(&self, version: u64, mut gap: Range<Bytes>) {
        let mut state = self.state.lock();
        if state.version != Some(version) || gap.is_empty() {
            return;
        }
        state.gaps.retain(|other| {
            let is_separate = other.end < gap.start || gap.end < other.start;
            if !is_separate {
                gap = Ord::min(&gap.start, &other.start).clone()..Ord::max(&gap.end, &other.end).clone();
            }
            is_separate
        });
        if state.gaps.len() == GAPS_MAX {
            state.gaps.remove(0);
        }
        state.gaps.push(Bytes::copy_from_slice(&gap.start)..Bytes::copy_from_slice(&gap.end));
    }

    /// Removes the known gaps from both ends of a range.
    pub(super) fn trim(&self, keys: &mut Range<Bytes>) {
        for gap in &self.state.lock().gaps {
            if gap.contains(&keys.start) {
                keys.start = gap.end.clone();
            }
            if gap.start < keys.end && keys.end <= gap.end {
                keys.end = gap.start.clone();
            }
        }
    }

    /// Ends any gap before a key that is about to get a value.
    pub(super) fn fill(&self, key: &[u8]) {
        for gap in self.state.lock().gaps.iter_mut().filter(|gap| gap.start <= key && gap.end > key) {
            gap.end = Bytes::copy_from_slice(key);
        }
    }
}

impl RowCache {
    /// Creates a cache with a quarter of the store's `cache_bytes`.
    pub(super) fn new(cache_bytes: u64) -> RowCache {
        let bytes = cache_bytes / 4;
        RowCache(Cache::with_weighter(bytes as usize / (2 * ROW_OVERHEAD_BYTES) + 1, bytes, RowWeighter))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.weight()
    }

    /// Returns the cached result of reading a key.
    pub(super) fn get(&self, cache: &GroupCache, key: &[u8]) -> Option<Option<Bytes>> {
        self.0.get(&RowKey(cache.id, key))
    }

    /// Caches the result of a read of `version`, unless a transaction may have changed it.
    pub(super) fn add(&self, cache: &GroupCache, version: u64, key: &[u8], value: Option<&[u8]>) {
        let state = cache.state.lock();
        if state.version == Some(version)
            && let Some(row) = CachedRow::copy(key, value)
        {
            self.insert(cache, row);
        }
    }

    /// Invalidates a key that a transaction writes. If the key was cached, returns the row to insert after
    /// the commit, so that frequently used rows are never read from the disk. A deleted key is not cached,
    /// because most are queue entries that are never read again.
    pub(super) fn invalidate(
        &self,
        cache: &GroupCache,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Option<CachedRow> {
        self.0.remove(&RowKey(cache.id, key)).and_then(|_| CachedRow::copy(key, Some(value?)))
    }

    pub(super) fn insert(&self, cache: &GroupCache, row: CachedRow) {
        self.0.insert((cache.id, row.key), row.value);
    }

    /// Removes the rows of the `old` caches that are not among the `current` ones. No read can find them, but
    /// they would otherwise remain until the cache is full.
    pub(super) fn remove_replaced<'a>(
        &self,
        old: impl Iterator<Item = &'a GroupCache>,
        current: impl Iterator<Item = &'a GroupCache>,
    ) {
        let current_ids: HashSet<u64> = current.map(|cache| cache.id).collect();
        if old.map(|cache| cache.id).any(|id| !current_ids.contains(&id)) {
            self.0.retain(|(id, _), _| current_ids.contains(id));
        }
    }
}

/// A row in its own allocation, so that it keeps no block or log entry in memory.
#[derive(Debug)]
pub(super) struct CachedRow {
    key: Bytes,
    value: Option<Bytes>,
}

impl CachedRow {
    fn copy(key: &[u8], value: Option<&[u8]>) -> Option<CachedRow> {
        let row = || CachedRow { key: Bytes::copy_from_slice(key), value: value.map(Bytes::copy_from_slice) };
        value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX).then(row)
    }
}
