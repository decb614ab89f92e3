//! Bulk changes to dead letters, shared by `shardloom timers` and `shardloom messages`.

use shardloom_api::messages::CHANGES_MAX;
use shardloom_api::timers::Act;
use shardloom_api::workloads;

use crate::client::{Client, ClientError};
use crate::output;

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
