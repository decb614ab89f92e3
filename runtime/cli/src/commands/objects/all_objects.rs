//! Runs a request for each object of a workload.

use clap::builder::RangedU64ValueParser;
use shardloom_api::objects::{LIST, ObjectListQuery, Objects};
use shardloom_backup::parallel::map_concurrently;

use super::listing::PAGE_ITEMS_MAX;
use crate::agents::CONCURRENT_REQUESTS_MAX;
use crate::client::{Client, LONG_TIMEOUT};
use crate::progress;
use crate::shard_work::with_retry_if;
use crate::staged_object::may_succeed_later;

/// Hides the round trips, and leaves most of a small cluster to its clients.
pub(super) const CONCURRENCY_DEFAULT: usize = 4;

#[derive(Debug, thiserror::Error)]
#[error("{0} shard(s) are unavailable; see `shardloom status`")]
struct UnavailableShards(usize);

pub(super) fn concurrency_parser() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=CONCURRENT_REQUESTS_MAX as u64)
}

/// Returns all pages of a list. Waits for shards that are moving, and fails rather than omit one.
pub(super) fn list(client: &Client, workload: &str, query: ObjectListQuery) -> anyhow::Result<Objects> {
    let mut query = ObjectListQuery { limit: Some(PAGE_ITEMS_MAX), ..query };
    let mut all = Objects::default();
    // A wrong address fails at once.
    let mut first = Some(client.request(&LIST, workload, &query, &(), LONG_TIMEOUT)?);
    loop {
        let is_transient =
            |error: &anyhow::Error| error.is::<UnavailableShards>() || may_succeed_later(error);
        let page = with_retry_if("listing the objects", is_transient, || {
            let page = first
                .take()
                .map_or_else(|| client.request(&LIST, workload, &query, &(), LONG_TIMEOUT), Ok)?
                .value;
            if page.unknown_shards == 0 {
                Ok(page)
            } else {
                Err(UnavailableShards(page.unknown_shards).into())
            }
        })?;
        all.objects.extend(page.objects);
        all.bytes.extend(page.bytes);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(all);
        }
    }
}

/// Runs an idempotent request for each key, and returns the results in order. Stops at a lasting error.
pub(super) fn map<T: Send>(
    label: &'static str,
    keys: &[String],
    concurrency: usize,
    request: impl Fn(&str) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    let bar = progress::count(label, keys.len() as u64);
    let results = map_concurrently(concurrency, keys, |key| {
        with_retry_if(&format!("object {key:?}"), may_succeed_later, || request(key)).inspect(|_| bar.inc(1))
    });
    bar.finish_and_clear();
    results
}
