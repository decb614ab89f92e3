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
    let mut all = Vec::new();
    loop {
        let Page { items, more, unknown_shards } = fetch_after(all.last())?;
        ensure!(
            unknown_shards == 0,
            "{unknown_shards} shard(s) are unavailable, so nothing was changed; try again"
        );
        let is_last = !more || items.is_empty();
        all.extend(items);
        if is_last {
            return Ok(all);
        }
    }
}

/// Sends the changes in batches. `send` and this function return the number of items that were changed.
pub(crate) fn change_all<C>(
    client: &Client,
    workload: &str,
    act: Act,
    changes: &[C],
    send: impl Fn(&[C]) -> Result<usize, ClientError>,
) -> Result<usize, ClientError> {
    let changed = changes.chunks(CHANGES_MAX).map(send).sum::<Result<usize, _>>()?;
    if act == Act::Run && changed > 0 {
        warn_if_paused(client, workload);
    }
    Ok(changed)
}

/// Warns that a timer or message that was just queued will not run yet.
pub(crate) fn warn_if_paused(client: &Client, name: &str) {
    let deployed = client.read(&workloads::LIST).map(|list| list.value).unwrap_or_default();
    if deployed.iter().any(|workload| workload.name == name && workload.paused) {
        output::print_stderr(format!(
            "shardloom: warning: {name} is paused, so no timer or message runs until `shardloom resume {name}`"
        ));
    }
}
