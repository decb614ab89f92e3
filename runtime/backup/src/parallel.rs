//! Runs work on many shards with limited concurrency.

use std::thread;

use parking_lot::Mutex;

/// Number of shards processed concurrently, so that one can wait for the disk or a handover while others
/// proceed.
const CONCURRENCY: usize = 4;

/// Runs `work` on each shard, several at a time, and returns the results in shard order. After an error,
/// starts no further shard and returns the first error.
pub fn map_shards<T: Send, S: Send>(
    shards: impl IntoIterator<Item = S, IntoIter: Send>,
    work: impl Fn(S) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    map_concurrently(CONCURRENCY, shards, work)
}

/// Like [`map_shards`], for any items and number of threads.
pub fn map_concurrently<T: Send, S: Send>(
    threads: usize,
    items: impl IntoIterator<Item = S, IntoIter: Send>,
    work: impl Fn(S) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    // Set to `None` after a failure.
    let remaining = Mutex::new(Some(items.into_iter().enumerate()));
    let results: Mutex<Vec<(usize, anyhow::Result<T>)>> = Mutex::default();
    let next = || remaining.lock().as_mut()?.next();
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some((number, item)) = next() {
                    let result = work(item);
                    let has_failed = result.is_err();
                    results.lock().push((number, result));
                    if has_failed {
                        *remaining.lock() = None;
                    }
                }
            });
        }
    });
    let mut results = results.into_inner();
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    #[test]
    fn keeps_order_and_stops_on_error() {
        assert_eq!(map_shards(0..50_u32, |shard| Ok(shard * 2)).unwrap()[49], 98);
        // Large enough that the other threads cannot finish while the failing one is descheduled.
        const MANY: u32 = 100_000_000;
        let started = Mutex::new(0);
        let map_result = map_shards(0..MANY, |shard| {
            *started.lock() += 1;
            ensure!(shard != 3, "three");
            Ok(())
        });
        assert_eq!(map_result.unwrap_err().to_string(), "three");
        assert!(*started.lock() < MANY);
    }
}
