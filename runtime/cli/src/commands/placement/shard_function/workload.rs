//! Lists the keys of a deployed workload that have values, timers or incoming messages.

use anyhow::ensure;
use shardloom_api::messages::{self, MessageListQuery};
use shardloom_api::objects::{self, ObjectListQuery};
use shardloom_api::status::STATUS;
use shardloom_api::timers::{self, TimerListQuery};
use shardloom_api::workloads::SHOW;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::StateScope;

use crate::client::{Client, LONG_TIMEOUT};
use crate::progress;

/// The largest page that nodes return.
const PAGE_ROWS: Option<usize> = Some(1_000);

/// A workload's keys, and the inputs that determine their current shards.
pub(super) struct WorkloadKeys {
    /// Sorted and distinct.
    pub(super) keys: Vec<String>,
    /// The current function, or `None` for the built-in one.
    pub(super) function: Option<Digest>,
    pub(super) shard_count: u32,
}

/// Reads the keys. Fails if a shard is unavailable, because its keys would be missing from the result.
pub(super) fn read(client: &Client, name: &str) -> anyhow::Result<WorkloadKeys> {
    let details = client.read_resource(&SHOW, name)?.value;
    let spec = details.workload.spec;
    ensure!(
        spec.state_scope == StateScope::Object,
        "{name} uses shard scope, so the cluster does not know its keys: pass them with --keys FILE"
    );
    let (pools, pool) = (client.read(&STATUS)?.value.pool_table(), spec.pools.fallback());
    let shard_count = pools.get(pool).map_or(0, |shards| spec.pools.shard_count(pool, shards));
    ensure!(shard_count > 0, "the node did not report the cluster's shard count");
    let spinner = progress::spinner(format!("listing the keys of {name}"));
    let keys = list_keys(client, name);
    spinner.finish_and_clear();
    let mut keys = keys?;
    ensure!(!keys.is_empty(), "{name} has no objects yet: pass the keys that you expect with --keys FILE");
    keys.sort_unstable();
    keys.dedup();
    Ok(WorkloadKeys { keys, function: spec.shard_function, shard_count })
}

/// Lists messages and timers before values, because running them may leave only values behind.
fn list_keys(client: &Client, name: &str) -> anyhow::Result<Vec<String>> {
    let mut keys = Vec::new();
    for given_up in [false, true] {
        let mut query = MessageListQuery { given_up, limit: PAGE_ROWS, ..MessageListQuery::default() };
        loop {
            let page = client.request(&messages::LIST, name, &query, &(), LONG_TIMEOUT)?.value;
            check_complete(page.unknown_shards)?;
            keys.extend(page.messages.iter().map(|message| message.key.clone()));
            let Some(last) = page.messages.last().filter(|_| page.more) else { break };
            (query.after_key, query.after_number) = (Some(last.key.clone()), Some(last.number));
        }
    }
    let mut query = TimerListQuery { limit: PAGE_ROWS, ..TimerListQuery::default() };
    loop {
        let page = client.request(&timers::LIST, name, &query, &(), LONG_TIMEOUT)?.value;
        check_complete(page.unknown_shards)?;
        keys.extend(page.timers.iter().map(|timer| timer.key.clone()));
        let Some(last) = page.timers.last().filter(|_| page.more) else { break };
        (query.after_key, query.after_name) = (Some(last.key.clone()), Some(last.name.clone()));
    }
    let mut query = ObjectListQuery { limit: PAGE_ROWS, ..ObjectListQuery::default() };
    loop {
        let page = client.request(&objects::LIST, name, &query, &(), LONG_TIMEOUT)?.value;
        check_complete(page.unknown_shards)?;
        keys.extend(page.objects);
        let Some(next) = page.next else { return Ok(keys) };
        query.after = Some(next);
    }
}

fn check_complete(unknown_shards: usize) -> anyhow::Result<()> {
    ensure!(
        unknown_shards == 0,
        "cannot list the keys of {unknown_shards} unavailable shard(s); try again when `shardloom status` \
         shows that all shards are served"
    );
    Ok(())
}
