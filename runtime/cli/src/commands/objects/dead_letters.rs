//! Bulk changes to dead letters, shared by `shardloom timers` and `shardloom messages`.

use anyhow::ensure;
use shardloom_api::messages::CHANGES_MAX;
use shardloom_api::timers::Act;
use shardloom_api::workloads;

use crate::client::{Client, ClientError};
use crate::output;

/// One page of timers or messages.
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    pub(crate) more: bool,
    pub(crate) unknown_shards: usize,
}

/// Collects all pages. `fetch_after` receives the last item so far. Fails if any shard is unavailable.
pub(crate) fn list_all<T>(
    fetch_after: impl Fn(Option<&T>) -> Result<Page<T>, ClientError>,
) -> anyhow::Result<Vec<T>> {
    let mut all_items = Vec::new();
    loop {
        let Page { items, more, unknown_shards } = fetch_after(all_items.last())?;
        ensure!(
            unknown_shards == 0,
            "{unknown_shards} shard(s) are unavailable, so nothing was changed; try again"
        );
        let is_last = !more || items.is_empty();
        all_items.extend(items);
        if is_last {
            return Ok(all_items);
        }
    }
}

/// Sends the changes in batches. `send` and this function return the number of items that were changed.
pub(crate) fn change_all<C>(
    client: &Client,
    workload: &str,
    action: Act,
    changes: &[C],
    send: impl Fn(&[C]) -> Result<usize, ClientError>,
) -> Result<usize, ClientError> {
    let changed_count = changes.chunks(CHANGES_MAX).map(send).sum::<Result<usize, _>>()?;
    if action == Act::Run && changed_count > 0 {
        warn_if_paused(client, workload);
    }
    Ok(changed_count)
}

/// Warns that a timer or message that was just queued will not run yet.
pub(crate) fn warn_if_paused(client: &Client, name: &str) {
    let deployed_workloads = client.read(&workloads::LIST).map(|list| list.value).unwrap_or_default();
    if deployed_workloads.iter().any(|workload| workload.name == name && workload.paused) {
        output::print_stderr(format!(
            "shardloom: warning: {name} is paused, so no timer or message runs until `shardloom resume {name}`"
        ));
    }
}
